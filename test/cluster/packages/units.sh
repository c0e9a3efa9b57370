#!/bin/bash
# A PostgreSQL and a Redis keep their packages' units through moves, reboots, crashes and upgrades. It prints each gap
# beside that of an unmanaged server. Its last line is the verdict.
. /units-lib.sh

describe_unit() { # what an administrator sees of a unit, without the gate and what differs between two runs
  ssh "$1" "systemctl show ${unit[$2]}; systemd-analyze security --no-pager ${unit[$2]}" | grep -vE \
    '^(Exec|.*Timestamp|.*PID|Invocation|Memory(Current|Peak|Available|Swap|ZSwap)|CPUUsage|Tasks(Current|Max)|IO|Effective|ControlGroupId|NRestarts|Status|UID|GID|Limit(NPROC|SIGPENDING))' |
    sed 's/ \([^ ]*=\)/\n\1/g' | tr ' ' '\n' | sed 's/^[A-Za-z]*=\(.\)/\1/' | sort
}
# The time from systemd's start until it ran the server, or from a crash until it ran the server again.
start_ms() { ssh "$1" systemctl show --value -p ExecMainStartTimestampMonotonic "${unit[$2]}" | sed 's/...$//'; }
boot_ms() { echo $(($(start_ms "$1" "$2") - $(ssh "$1" systemctl show --value -p UserspaceTimestampMonotonic | sed 's/...$//'))); }
gap_ms() { # gap_ms TOPIC HOST COMMAND: the time from a command on a host until a client can write again
  local began=${EPOCHREALTIME/./}
  ssh "$2" "$3" >/dev/null
  until serves "$1" "$2"; do
    [ $((${EPOCHREALTIME/./} - began)) -lt 120000000 ]
    sleep 0.05
  done
  echo $(((${EPOCHREALTIME/./} - began) / 1000))
}
crash() { echo "kill -9 \$(systemctl show --value -p MainPID ${unit[$1]})"; }
both_serve() { for t in shop cache; do eventually serves $t "$1" && eventually is_active "$1" $t; done; }

say "Debian's servers run on every host"
for h in node-1 node-3; do install_databases $h; done
ssh node-2 systemctl enable -q --now postgresql redis-server
naradctl-plane setup node-1 node-2 --stores postgresql,redis >/dev/null
controller=$(naradctl-plane cluster status | sed -n 's/.* leader \([^,]*\),.*/\1/p')

say "adoption suggests the flag"
prints "adopt it with --keep-unit" naradctl-plane store adopt shop --store postgresql --node node-1 --dry-run

say "with the flag, it disables nothing"
for t in shop cache; do
  prints "runs in ${unit[$t]} on every host" naradctl-plane store adopt $t --store "${store[$t]}" --node node-1 --keep-unit
  if grep 'before a move: node-1' /tmp/output; then false; fi
  follow
  eventually is_active node-1 $t
  describe_unit node-1 $t >/tmp/$t.before
  start_client $t
done
exits 2 "must be /var/lib/redis" naradctl-plane cluster move start cache/0 --to node-2 --dir /srv/redis

say "a drop-in that only one host has blocks the move, and the printed command copies it"
ssh node-1 'printf "[Service]\nTimeoutStartSec=77\n" >/etc/systemd/system/redis-server.service.d/files.conf
  systemctl daemon-reload'
describe_unit node-1 cache >/tmp/cache.before
exits 3 files.conf naradctl-plane cluster move start cache/0 --to node-2 --dry-run
follow
prints "are replaced, and saved" naradctl-plane cluster move start cache/0 --to node-2 --dry-run

say "a cancelled move leaves the new host as it was"
fingerprint() { ssh node-2 'cd /etc; find postgresql redis systemd/system -type f -exec sha256sum {} + -o -print | sort'; }
fingerprint >/tmp/untouched
unchanged() { fingerprint | diff /tmp/untouched -; }
standby_runs() { is_active node-2 "$1"; }
for t in shop cache; do
  naradctl-plane topic update $t --cutover manual >/dev/null
  naradctl-plane cluster move start $t/0 --to node-2 2>/dev/null
  eventually standby_runs $t
  refuses $t node-2
  say "only the agent starts the standby of $t"
  ssh node-2 "kill -STOP \$(systemctl show --value -p MainPID naradctl-plane-agent)
    systemctl restart ${unit[$t]}; ! systemctl is-active -q ${unit[$t]}; stopped=\$?
    kill -CONT \$(systemctl show --value -p MainPID naradctl-plane-agent); exit \$stopped"
  naradctl-plane cluster move cancel $t/0
  naradctl-plane topic update $t --cutover auto >/dev/null
done
eventually unchanged

say "after a move, the servers are as an administrator would have set them up"
for t in shop cache; do move $t node-2; done
both_serve node-2
for t in shop cache; do
  same_unit() { describe_unit node-2 $t | diff /tmp/$t.before -; }
  eventually same_unit
  has_every_write $t node-2
done
ssh node-2 pg_lsclusters | grep ' online '
exits 1 "still running" ssh node-2 pg_dropcluster 17 main
diff <(ssh node-1 'cd /etc/postgresql; grep -r ^ .' | sort) <(ssh node-2 'cd /etc/postgresql; grep -r ^ .' | sort)
[ "$(psql -h node-2 -Atc 'show work_mem')" = 7MB ]
same_config() { ssh node-2 sed s/10.0.0.[0-9]*/HOST/ /etc/redis/redis.conf | diff /tmp/redis.conf -; }
ssh node-1 sed s/10.0.0.[0-9]*/HOST/ /etc/redis/redis.conf >/tmp/redis.conf
eventually same_config
ssh node-2 'grep -rqs "^bind 127.0.0.1 -::1" /var/lib/naradctl-plane-stores/redis/driver/replaced'

say "the old host starts nothing, and boots without a failed unit"
reboot_host node-1
ssh node-1 systemctl start postgresql@17-main redis-server
for t in shop cache; do refuses $t node-1 && has_not_failed node-1 $t; done
eventually status_is_ok

say "a unit that an administrator stops stays stopped"
ssh node-2 'systemctl stop redis-server; pg_ctlcluster 17 main stop'
for t in shop cache; do eventually status_says "${unit[$t]} was stopped on its host"; done
ssh node-2 systemctl restart naradctl-plane-agent
for t in shop cache; do eventually status_says "${unit[$t]} was stopped on its host" && refuses $t node-2; done
naradctl-plane store restart shop
serves shop node-2
naradctl-plane cluster maintenance start node-2 >/dev/null
eventually status_says "redis-server.service is stopped during the maintenance"
naradctl-plane cluster maintenance stop node-2 >/dev/null
both_serve node-2
eventually status_is_ok

say "a reinstallation of the packages, on the owner and on the old host"
reinstall='DEBIAN_FRONTEND=noninteractive dpkg -i /var/cache/debs/postgresql-17_*.deb /var/cache/debs/redis-server_*.deb'
echo "gap of a reinstallation: $(gap_ms shop node-2 "$reinstall") ms, control $(gap_ms shop node-3 "$reinstall") ms"
ssh node-1 "$reinstall" >/dev/null
both_serve node-2
for t in shop cache; do refuses $t node-1 && has_every_write $t node-2; done
eventually status_is_ok

say "an evacuation and its return"
naradctl-plane cluster maintenance start node-2 --evacuate --force --wait --timeout 5m >/dev/null
both_serve node-1
naradctl-plane cluster maintenance stop node-2 --wait --timeout 5m >/dev/null
both_serve node-2
for t in shop cache; do has_every_write $t node-2; done

say "Redis is killed right after its promotion, with Debian's persistence and without its agent"
served=$(other "$controller")
if [ "$served" = node-2 ]; then move cache node-1; else move shop node-1; fi
stop_client cache
move cache "$served"
ssh "$served" "systemctl stop naradctl-plane-agent; $(crash cache)"
eventually serves cache "$served"
has_every_write cache "$served"
echo "gap of a crash of Redis without the agent: $(gap_ms cache "$served" "$(crash cache)") ms," \
  "control $(gap_ms cache node-3 "$(crash cache)") ms"
ssh "$served" systemctl start naradctl-plane-agent
eventually status_is_ok

say "the agent restarts a PostgreSQL that has crashed, which its unit does not"
echo "gap of a crash of PostgreSQL: $(gap_ms shop "$served" "$(crash shop)") ms"

say "CONFIG REWRITE right after a move, and a reboot"
move cache "$controller"
start_client cache
move cache "$served"
redis-cli -h "$served" config rewrite
for h in "$served" node-3; do reboot_host "$h" && both_serve "$h"; done
for t in shop cache; do
  has_every_write $t "$served"
  echo "boot of $t: $(boot_ms "$served" $t) ms, control $(boot_ms node-3 $t) ms"
done
persistence_is_debians() { [ "$(redis-cli -h "$served" config get appendonly | tail -n 1)" = no ]; }
eventually persistence_is_debians

say "a reboot without the controllers and without the agent"
ssh "$controller" systemctl stop naradctl-plane-controller
ssh "$served" systemctl disable -q naradctl-plane-agent
reboot_host "$served"
both_serve "$served"
for t in shop cache; do has_every_write $t "$served" && echo "boot of $t without controllers: $(boot_ms "$served" $t) ms"; done
ssh "$controller" systemctl start naradctl-plane-controller
ssh "$served" systemctl enable -q --now naradctl-plane-agent
eventually status_is_ok

say "offline_start_disabled also holds the gate, and the agent then starts what it has refused"
naradctl-plane cluster settings set offline_start_disabled=true >/dev/null
gates_know() { [ "$(ssh "$served" 'grep -l "offline_start.:false" /var/lib/naradctl-plane-stores/*/driver/*.gate' | wc -l)" = 2 ]; }
eventually gates_know
ssh "$controller" systemctl stop naradctl-plane-controller
ssh "$served" systemctl restart postgresql@17-main redis-server
for t in shop cache; do refuses $t "$served"; done
ssh "$controller" systemctl start naradctl-plane-controller
both_serve "$served"
eventually naradctl-plane cluster settings set offline_start_disabled=false

say "file moves keep the units, too"
psql -h "$served" -qc 'create unlogged table scratch as select 42 as answer'
redis-cli -h "$served" acl setuser default -bgsave >/dev/null
redis-cli -h "$served" config set maxclients 777 >/dev/null
move shop "$controller" | grep 'file move'
exits 3 "as the default user" naradctl-plane cluster move start cache/0 --to "$controller" --dry-run
redis-cli -h "$served" acl setuser default +@all >/dev/null
ssh "$served" 'echo "rename-command BGSAVE \"\"" >>/etc/redis/redis.conf; systemctl restart redis-server'
eventually status_is_ok
redis-cli -h "$served" config set maxclients 777 >/dev/null
move cache "$controller" | grep 'file move'
both_serve "$controller"
[ "$(psql -h "$controller" -Atc 'select answer from scratch')" = 42 ]
[ "$(redis-cli -h "$controller" config get maxclients | tail -n 1)" = 777 ]
for t in shop cache; do stop_client $t && has_every_write $t "$controller"; done

say "a lost host takes /etc with it, and a backup brings the recorded configuration"
move shop "$served"
eventually status_is_ok
ssh "$served" 'runuser -u postgres -- pg_basebackup -c fast -Ft -X fetch -D -' | ssh "$controller" 'cat >/var/tmp/backup.tar'
ssh "$served" 'systemctl disable -q --now naradctl-plane-agent; systemctl stop postgresql@17-main'
ssh "$controller" 'set -e; data=/var/lib/postgresql/17/main; rm -r /etc/postgresql/17 $data
  install -d -o postgres -g postgres -m 700 $data; tar -xf /var/tmp/backup.tar -C $data; chown -R postgres: $data'
eventually naradctl-plane store replace shop/0 --node "$controller" --dir /var/lib/postgresql/17/main --yes
eventually is_active "$controller" shop
has_every_write shop "$controller"
[ "$(psql -h "$controller" -Atc 'show work_mem')" = 7MB ]
say "the replaced host's gate hears of the new owner"
reboot_host "$served"
ssh "$served" systemctl start postgresql@17-main
refuses shop "$served"
ssh "$served" journalctl -b -u postgresql@17-main | grep -F "node $controller has become the owner"
ssh "$served" systemctl enable -q --now naradctl-plane-agent

say "a release needs no restart, and leaves the units to the host"
for t in shop cache; do
  pid=$(main_pid "$controller" $t)
  prints "is released" naradctl-plane store release $t
  [ -z "$(offered)" ] && [ "$(main_pid "$controller" $t)" = "$pid" ]
done
ssh "$controller" '! ls /etc/systemd/system/*.d/naradctl-plane-gate.conf 2>/dev/null'
reboot_host "$controller"
both_serve "$controller"

say "the removal names the gates that stay closed"
eventually prints "redis-server.service.d/naradctl-plane-gate.conf (keeps" naradctl-plane setup node-1 node-2 --remove --yes
ssh "$served" systemctl start postgresql@17-main redis-server
for t in shop cache; do refuses $t "$served" && has_not_failed "$served" $t && has_every_write $t "$controller"; done
echo "verdict: PASS $(cat /tmp/*.ledger | wc -l) writes kept in ${SECONDS}s"
