#!/bin/bash
# An adopted PostgreSQL outlives its only controller, whose disk is then lost and restored with the printed commands.
# Then two of three controllers are lost. The workstation reaches the daemons only through SSH. The last line is the
# verdict.
hosts="db-1 db-2 node-3"
. /setup-lib.sh
export PGPASSWORD=secret PGUSER=postgres PGCONNECT_TIMEOUT=2
ip rule add ipproto tcp dport 7400-7500 prohibit
written=0 times=
serves() { # the database accepts a write, and has all earlier ones
  psql -h db-1 -qc "insert into orders values ($((written + 1))) on conflict do nothing" &&
    [ "$(psql -h db-1 -Atc 'select count(*) from orders')" = $((written + 1)) ] && written=$((written + 1))
}
timed() { # timed WHAT COMMAND…
  local started=$SECONDS
  "${@:2}"
  times+="; $1 $((SECONDS - started))s"
}
is_ok() { naradctl-plane cluster status --check; }
voters() { [ "$(naradctl-plane cluster controllers | awk '$2 == "voter" {print $1}' | sort | xargs)" = "$*" ]; }
has_backup() { ssh "$1" "grep -qs $2 /var/lib/naradctl-plane/agent/controller-backups/*.snap"; }
killed_after() { # killed_after TEXT COMMAND…: kills the command when it has printed the line after TEXT
  local line pid seen=
  exec 3< <(exec "${@:2}" 2>&1)
  pid=$!
  while read -r line <&3; do
    echo "$line"
    [ -z "$seen" ] || { kill -KILL $pid && return; }
    case $line in *"$1"*) seen=yes ;; esac
  done
  return 1
}

say "db-1's PostgreSQL is adopted, and db-2 has the only controller"
ssh db-1 'set -e; cd /
  pg_conftool set listen_addresses localhost,10.0.0.11
  echo "host all all 10.0.0.0/24 scram-sha-256" >>/etc/postgresql/15/main/pg_hba.conf
  systemctl restart postgresql@15-main
  runuser -u postgres -- psql' <<<"alter role postgres password 'secret'; create table orders (id int primary key);"
prints "the cluster is ready" naradctl-plane setup db-1 db-2 --stores postgresql
prints shop naradctl-plane store adopt shop --store postgresql --node db-1 --keep-path
follow
exits 3 "have a quorum" naradctl-plane setup db-1 db-2 --restore
naradctl-plane cluster access grant billing --role viewer --token >/tmp/billing.token
eventually has_backup db-1 billing
[ -z "$(ssh db-1 find /var/lib/naradctl-plane/agent/controller-backups -perm /077)" ]
serves

say "db-2 is switched off, the database crashes, and db-1 reboots"
ssh db-2 'touch /await-power; sync; systemctl poweroff -ff' &
eventually eval '! ssh -o ConnectTimeout=1 db-2 true'
kill $! 2>/dev/null || true
serves
exits 1 "setup --restore" naradctl-plane cluster status
ssh db-1 'kill -KILL $(head -n 1 /var/lib/postgresql/15/main/postmaster.pid)'
timed "serving after a crash" eventually serves
ssh db-1 'touch /run/before-reboot; systemctl reboot' || true
rebooted() { eventually ssh -o ConnectTimeout=1 db-1 test ! -e /run/before-reboot && eventually serves; }
timed "after a reboot" rebooted

say "db-2 returns with an empty data disk, and its daemons found another cluster"
touch /power-on
eventually ssh -o ConnectTimeout=1 db-2 systemctl is-active multi-user.target
ssh db-2 'units="naradctl-plane-controller naradctl-plane-agent"
  systemctl stop $units && rm -r /var/lib/naradctl-plane/* && systemctl start $units'
eventually prints "setup --restore" naradctl-plane cluster status -o wide
naradctl-plane cluster status
exits 3 "created another cluster" naradctl-plane setup db-1 db-2
restore=$(offered)
prints "nothing was changed" $restore --dry-run
recover() {
  echo "\$ $restore"
  prints "the controllers are restored" $restore
  times+="; restore $((SECONDS - started))s"
  follow
  eventually is_ok
}
started=$SECONDS
timed "until status is OK" recover
serves
prints "rolled grants and tokens back" naradctl-plane cluster status
prints billing naradctl-plane cluster access list
naradctl-plane cluster snapshot accept grants
prints db-1 naradctl-plane topic describe shop
prints "up to date" naradctl-plane setup db-1 db-2

say "of three controllers, only db-1's survives, crashed and with a revocation that no backup has"
prints "the cluster is ready" naradctl-plane setup db-1 db-2 node-3 --stores postgresql
voters db-1 db-2 node-3
eventually has_backup db-1 node-3
ssh db-1 "cp -a /var/lib/naradctl-plane/agent/controller-backups /var/backups/"
naradctl-plane cluster controllers transfer-leader db-1 || true # it may lead already
naradctl-plane cluster access revoke billing
for h in $hosts; do
  ssh "$h" 'systemctl mask -q --runtime naradctl-plane-controller; systemctl kill -s KILL naradctl-plane-controller
    systemctl stop naradctl-plane-controller; systemctl unmask -q --runtime naradctl-plane-controller
    rm -r /var/lib/naradctl-plane/agent/controller-backups'
done
ssh db-1 "cp -a /var/backups/controller-backups /var/lib/naradctl-plane/agent/"
ssh db-2 rm -r /var/lib/naradctl-plane/controller
ssh node-3 'systemctl disable -q --now naradctl-plane-agent naradctl-plane-controller
  rm -r /var/lib/naradctl-plane /etc/naradctl-plane /usr/bin/naradctl-plane /usr/lib/systemd/system/naradctl-plane-*'
killed_after "stop and disable" naradctl-plane setup $hosts --restore
killed_after "keeps the old controller's data in" naradctl-plane setup $hosts --restore
killed_after "wait for a leader" naradctl-plane setup $hosts --restore
eventually prints "had 3 voting controllers" naradctl-plane cluster status
naradctl-plane cluster status
timed "three controllers" prints "the controllers are restored" naradctl-plane setup $hosts --restore
voters db-1 db-2 node-3
follow
eventually is_ok
prints admin@setup naradctl-plane cluster access list
[ "$(grep -c billing /tmp/output || true)" = 0 ]
serves

say "a restore needs the host of each controller that runs, and reports those that are missing"
ssh db-2 systemctl disable -q --now naradctl-plane-controller naradctl-plane-agent
ssh db-1 systemctl stop naradctl-plane-controller
exits 3 "node-3 still answers" naradctl-plane setup db-1 --restore
prints "had 3 controllers, and now has 2" naradctl-plane setup db-1 node-3 --restore
serves

say "the agents follow a controller that is restored on another host"
for h in db-1 node-3; do ssh $h systemctl stop naradctl-plane-controller; done
timed "on another host" prints "db-1: start the agent" naradctl-plane setup $hosts --restore --controllers db-2
naradctl-plane cluster snapshot accept controllers
eventually is_ok
voters db-2
serves
echo "verdict: PASS$times"
