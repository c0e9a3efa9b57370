#!/bin/bash
# From two bare hosts to a moved PostgreSQL and Redis under writes, with the commands of docs/installing.md and those
# that they print. Then a release, the retirement of the old host and a reboot. Its last line is the verdict.
hosts="db-1 db-2"
. /setup-lib.sh
export PGPASSWORD=secret PGUSER=postgres PGCONNECT_TIMEOUT=2
guide() { # guide DRIVER TOPIC: the guide's first commands, each followed by those that it prints
  local line lines
  mapfile -t lines < <(awk '/^```/ {if (n++) exit; next} n' /installing.md | sed "s/postgresql/$1/; s/shop/$2/; s/node-/db-/g")
  [ ${#lines[@]} = 4 ]
  for line in "${lines[@]}"; do
    echo "\$ $line"
    timeout 600 bash -c "$line" </dev/null 2>&1 | tee /tmp/output || [ -n "$(offered)" ]
    offered >>/tmp/followed
    follow
  done
}
insert() { psql -h "$1" -qc "insert into orders values ($2)"; }
add() { [ "$(timeout 5 redis-cli -h "$1" sadd orders "$2")" = 1 ]; }
write() { # write FUNCTION: writes to whichever host accepts it, until /tmp/stop exists
  local i=0
  until [ -e /tmp/stop ]; do
    i=$((i + 1))
    for h in $hosts; do if "$1" "$h" $i 2>/dev/null; then echo $i >>"/tmp/$1.acknowledged" && break; fi; done
    sleep 0.1
  done
}
has_all() { # has_all FUNCTION COMMAND…: the command lists every acknowledged write
  "${@:2}" | sort >/tmp/stored && [ -z "$(sort "/tmp/$1.acknowledged" | comm -23 - /tmp/stored)" ]
}
complete() { has_all insert psql -h db-2 -Atc 'select * from orders' && has_all add redis-cli -h db-2 smembers orders; }

say "both hosts have Debian's servers and its 127.0.1.1 entry; db-1 has the data"
for h in $hosts; do ssh "$h" "sed -i '1a 127.0.1.1 $h' /etc/hosts"; done
ssh db-1 'set -e; cd /
  pg_conftool set listen_addresses localhost,10.0.0.11
  echo "host all all 10.0.0.0/24 scram-sha-256" >>/etc/postgresql/15/main/pg_hba.conf
  printf "bind 127.0.0.1 10.0.0.11\nprotected-mode no\n" >>/etc/redis/redis.conf
  systemctl restart postgresql@15-main redis-server
  runuser -u postgres -- psql' <<<"alter role postgres password 'secret'; create table orders (id int);"
# What autovacuum does within a minute must not make db-2's cluster look used.
ssh db-2 'cd /; runuser -u postgres -- vacuumdb -qaZ'
write insert &
write add &
eventually test -s /tmp/insert.acknowledged -a -s /tmp/add.acknowledged

say "PostgreSQL moves"
started=$SECONDS
guide postgresql shop
took=$((SECONDS - started))
say "Redis moves"
guide redis sessions
eventually insert db-2 0
eventually add db-2 0
touch /tmp/stop
wait
complete

say "a run without --stores keeps them, and no key is readable by others"
prints "up to date" naradctl-plane setup db-2 db-1
[ -z "$(ssh db-1 "find /etc/naradctl-plane -name '*key*' \( -perm -o+r -o ! -name host.key \)")" ]
prints "up to date" naradctl-plane setup db-1

say "the servers are released, db-1 retires, and db-2 reboots"
for topic in shop sessions; do
  prints released naradctl-plane store release $topic
  follow
done
say "repeating the commands that removed the empty servers does no harm"
mapfile -t removals < <(grep -e pg_dropcluster -e 'systemctl stop .*redis-server' /tmp/followed)
[ ${#removals[@]} -ge 2 ]
for line in "${removals[@]}"; do bash -c "$line" </dev/null || true; done
eventually complete
prints "db-1 is in the cluster but not listed" naradctl-plane setup db-2
follow
exits 3 "has left the cluster" naradctl-plane setup db-1 db-2
ssh db-2 'redis-cli save; touch /run/before-reboot; systemctl reboot' || true
eventually ssh -o ConnectTimeout=1 db-2 test ! -e /run/before-reboot
eventually complete
prints "up to date" naradctl-plane setup db-2
echo "verdict: PASS ${took}s from the first command to the moved PostgreSQL, $(cat /tmp/*.acknowledged | wc -l) writes kept"
