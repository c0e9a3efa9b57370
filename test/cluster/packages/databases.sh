#!/bin/bash
# Follows docs/postgresql.md and docs/redis.md on Debian's own servers and units, in a cluster with TLS and access
# control. run.sh runs it on node-1; its last line is the verdict.
set -eEu
export TERM=dumb PAGER=cat PGPASSWORD=secret REDISCLI_AUTH=secret
say() { echo "--- $*"; }
trap 'echo "verdict: FAIL in line $LINENO"; for h in node-1 node-2; do ssh $h journalctl -n 40 -u "narad\*"; done' ERR
trap 'for h in node-2 node-3; do ssh "$h" systemctl poweroff || true; done >/dev/null 2>&1' EXIT
block() { # block PAGE HEADING: the shell commands below a heading
  awk -v heading="$2" 'sub(/^##+ /, "") {on = $0 == heading} /^```/ {code = on && $0 == "```sh"; next} code' "/$1.md" | grep ''
}
guide() { # guide PAGE: its console commands, except the release. units.sh covers --keep-unit
  sed -n '/store release/d; s/ --keep-unit//; s/^\$ //p' "/$1.md" | sed '/store adopt/a sleep 3' | timeout 300 bash -ev
}
eventually() {
  for _ in $(seq 240); do "$@" >/dev/null 2>&1 && return; sleep 0.5; done
  "$@"
}
follow() { # follow COMMAND…: runs it, and then the commands that it prints
  local line
  "$@" | tee /tmp/output
  sed -n 's/^  \(run\|choice\): //p' /tmp/output | while read -r line; do bash -c "$line" </dev/null; done
}
has_data() {
  [ "$(psql -h "$1" -U postgres -Atc 'select count(*) from orders')" = 3 ] && [ "$(redis-cli -h "$1" get greeting)" = hello ]
}
has_stores() { [ "$(naradctl-plane cluster members -o wide | grep -cw "$1")" = 2 ]; }
main_pid() { systemctl show --value -p MainPID "$1"; }
reboots() { # reboots HOST: and checks that no database's unit has failed there
  ssh "$1" 'touch /run/before-reboot; systemctl reboot' || true
  eventually ssh -o ConnectTimeout=1 "$1" test ! -e /run/before-reboot
  ssh "$1" 'systemctl is-system-running --wait || ! systemctl --failed | grep -E "postgres|redis"'
}
status_says() { naradctl-plane cluster status | grep "$1"; }
autostart=/run/systemd/generator/postgresql.service.wants/postgresql@15-main.service
no_servers() { [ -z "$(ssh "$1" "ss -Hltn 'sport = 5432 or sport = 6379'")" ]; }

for h in node-2 node-3; do eventually ssh "$h" true; done
for step in Install Certificates Configuration Start "Access control"; do
  block installing "$step" >/tmp/commands
  . /tmp/commands
done

say "node-1 runs Debian's PostgreSQL and Redis, bound to its own address"
pg_conftool set listen_addresses localhost,10.0.0.1
echo 'host all all 10.0.0.0/24 scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf
printf 'bind 127.0.0.1 10.0.0.1\nrequirepass secret\nunixsocket /run/redis/redis.sock\n' >>/etc/redis/redis.conf
systemctl restart postgresql@15-main redis-server
runuser -u postgres -- psql -c "alter role postgres password 'secret'; create table orders as select generate_series(1, 3)"
redis-cli set greeting hello

say "PostgreSQL moves"
for h in node-1 node-2; do block installing "Add a database store" | ssh "$h" bash -e; done
eventually has_stores postgresql
before=$(main_pid postgresql@15-main)
follow naradctl-plane store adopt shop --store postgresql --node node-1
grep -q 'start.conf' /tmp/output
eventually test -e /var/lib/postgresql/15/main/naradctl-plane.json
[ "$(main_pid postgresql@15-main)" = "$before" ]
[ ! -L $autostart ]

say "a release restores Debian's automatic start"
follow naradctl-plane store release shop
[ -L $autostart ]
[ "$(main_pid postgresql@15-main)" = "$before" ]
eventually naradctl-plane store adopt shop --store postgresql --node node-1 --dry-run
follow naradctl-plane store adopt shop --store postgresql --node node-1
eventually test -e /var/lib/postgresql/15/main/naradctl-plane.json

say "an adopted server restarts in its own unit"
eventually naradctl-plane store restart shop
[ "$(main_pid postgresql@15-main)" != "$before" ]
systemctl stop postgresql@15-main
eventually systemctl is-active postgresql@15-main # the agent restarts an adopted server in its own unit
guide postgresql

say "Redis moves"
for h in node-1 node-2; do
  ssh "$h" "echo secret >/etc/naradctl-plane/redis.password"
  block installing "Add a database store" |
    sed 's|postgresql=postgresql|redis=redis?password_file=/etc/naradctl-plane/redis.password|' | ssh "$h" bash -e
done
eventually has_stores redis
has_stores postgresql
follow naradctl-plane store adopt sessions --store redis --node node-1
guide redis
has_data node-2
ssh node-2 'REDISCLI_AUTH=secret redis-cli -e -s /run/redis/redis.sock ping && cd / && runuser -u postgres -- psql -Atc "show ssl"'

say "the old units have not failed, and cannot bring the old data back"
failed=$(systemctl list-units --failed --no-legend 'postgresql*' 'redis*')
[ ! -L $autostart ]
[ "$(systemctl show --value -p UnitFileState redis-server)" = disabled ]
timeout 15 systemctl start postgresql@15-main redis-server || true # the first has no start timeout
no_servers node-1
systemctl stop --no-block postgresql@15-main redis-server

say "the servers outlive the agent, and return after a crash and after a reboot"
pids="systemctl show -p MainPID 'naradctl-plane-db-*' | sort"
before=$(ssh node-2 "$pids")
[ "$(grep -c MainPID <<<"$before")" = 2 ]
ssh node-2 systemctl restart naradctl-plane-agent
[ "$(ssh node-2 "$pids")" = "$before" ]
ssh node-2 "systemctl kill --signal KILL 'naradctl-plane-db-*'"
eventually has_data node-2
reboots node-2
eventually has_data node-2

say "status asks for a restart after a package upgrade"
ssh node-2 'for f in /usr/lib/postgresql/15/bin/postgres $(realpath /usr/bin/redis-server); do cp -p $f $f.new; mv $f.new $f; done'
for topic in shop sessions; do
  eventually status_says "store restart $topic/0"
  naradctl-plane store restart $topic
  has_data node-2
done
eventually eval '! status_says "store restart"'

say "both move back, and new instances are created"
for topic in shop sessions; do naradctl-plane cluster move start $topic/0 --to node-1 --wait --timeout 3m; done
has_data node-1
eventually no_servers node-2
naradctl-plane cluster rebalance pause
for store in postgresql redis; do naradctl-plane topic create "new-$store" --partitions 1 --store $store; done
two_new() { [ "$(for h in node-1 node-2; do ssh $h "systemctl is-active 'naradctl-plane-db-new-*'"; done | grep -cx active)" = 2 ]; }
eventually two_new
naradctl-plane cluster moves --history -o wide

say "a released PostgreSQL is an ordinary Debian cluster"
dir=$(psql -h node-1 -U postgres -Atc 'show data_directory')
echo "app.secret = 'hunter2'" >>"$dir/postgresql.conf"
naradctl-plane store restart shop
naradctl-plane cluster move start shop/0 --to node-2 --wait --timeout 3m
dir=$(psql -h node-2 -U postgres -Atc 'show data_directory')
follow naradctl-plane store release shop
[ "$(ssh node-2 "cd $dir && echo *.conf")" = postgresql.auto.conf ]
ssh node-2 '! grep -r hunter2 /etc/postgresql'
# The image has one major version, so the upgrade only renames the cluster.
ssh node-2 'cd / && pg_upgradecluster -v 15 --rename upgraded 15 shop && pg_lsclusters'
reboots node-2
ssh node-2 '! systemctl is-active postgresql@15-shop && pg_dropcluster 15 shop && systemctl restart postgresql'
upgraded() { [ "$(psql -h node-2 -U postgres -Atc "select count(*), current_setting('app.secret') from orders")" = '3|hunter2' ]; }
eventually upgraded
[ -z "$failed" ]
echo "verdict: PASS"
