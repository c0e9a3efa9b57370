#!/bin/bash
# Moves services under clients whose configuration never changes: one uses "routes --listen" on the workstation, and
# one the address that db-1 keeps. The services are PostgreSQL and Redis, or a Compose project if the hosts have Docker.
# With STORY=keep-units, the databases keep their packages' units. TOPICS=shop leaves Redis out.
# /moves holds the number of moves of each. The last line is the verdict.
hosts="db-1 db-2 node-3"
. /hosts-lib.sh
export PGPASSWORD=secret PGUSER=postgres PGCONNECT_TIMEOUT=60 REDISCLI_AUTH=secret
# Debian's /usr/bin/psql is a slow wrapper.
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
moves=$(cat /moves)
keep_unit=
[ "$STORY" != keep-units ] || keep_unit=--keep-unit
keep() { ssh db-1 naradctl-plane routes "$topic" --keep-address "$@"; }
move() { naradctl-plane cluster move start "$topic/0" --to "$@"; }
put() {
  case $topic in
  shop) psql -h "$1" -p "$2" -qc "insert into orders values ($3)" ;;
  cache) [ "$(timeout 60 redis-cli -h "$1" -p "$2" sadd orders "$3")" = 1 ] ;;
  wiki) curl -fs -m 60 -X POST "$1:$2/$3" ;;
  esac
}
list() {
  case $topic in
  shop) psql -h "$1" -Atc 'select id from orders' ;;
  cache) redis-cli -h "$1" smembers orders ;;
  wiki) curl -fsS -m 60 "$1:8080" ;;
  esac
}
write() { # write NAME HOST PORT ID: appends each acknowledged write and its time to /tmp/NAME, until /tmp/stop exists
  local id=$4
  : >"/tmp/$1"
  until [ -e /tmp/stop ]; do
    id=$((id + 2))
    if put "$2" "$3" $id >/dev/null 2>&1; then echo "$id $EPOCHREALTIME" >>"/tmp/$1"; fi
    sleep 0.02
  done
}
wrote_since() { awk -v since="$1" '$2 > since { n[FILENAME]++ } END { exit n["/tmp/proxy"] < 3 || n["/tmp/old"] < 3 }' /tmp/proxy /tmp/old; }
gap() { awk -v since="$1" 'NR > 1 && $2 > since && $2 - last > gap { gap = $2 - last } { last = $2 } END { printf "%.0f ms", gap * 1000 }' "/tmp/$2"; }

prepare_databases() {
  for h in $hosts; do ssh "$h" 'install -m 600 /dev/stdin /etc/redis.password' <<<secret; done
  if [ -z "$keep_unit" ]; then
    for h in db-2 node-3; do ssh "$h" 'systemctl disable -q --now redis-server; pg_dropcluster --stop $(pg_lsclusters -h | cut -d " " -f 1) main'; done
  fi
  ssh db-1 'set -e; cd /
    pg_conftool set listen_addresses "*"
    printf "host all all 10.0.0.9/32 scram-sha-256\nhost all all 10.0.0.7/32 trust\n" | tee -a /etc/postgresql/*/main/pg_hba.conf >/dev/null
    printf "bind 127.0.0.1 10.0.0.11\nprotected-mode no\n" >>/etc/redis/redis.conf
    systemctl restart "postgresql@*" redis-server'
  eventually ssh db-1 pg_isready
  ssh db-1 'cd /; runuser -u postgres -- psql -q' <<<"alter role postgres password 'secret'; create table orders (id int);"
  enter "naradctl-plane setup $hosts --stores 'postgresql,redis=redis?password_file=/etc/redis.password'"
}
edit_rules() { ssh db-1 "cd /; sed -i '$1' /etc/postgresql/*/main/pg_hba.conf && runuser -u postgres -- psql -qAtc 'select pg_reload_conf()'"; }
admit_shop() {
  exits 3 "because trust depends on the client's address" keep
  grep -q 'could no longer tell' /tmp/output
  prints "because trust depends on the client's address" move db-2 --dry-run
  edit_rules '/10.0.0.7/d'
  exits 3 "make pg_hba.conf ask db-1 for a password" keep
  edit_rules 's,10.0.0.9/32,samenet,'
  exits 3 "needs --allow" keep
  edit_rules '/^host/s,samenet,10.0.0.0/24,'
  prints "later edits of pg_hba.conf are not followed" keep
}
admit_cache() {
  exits 3 "make the server ask for a password" keep
  ssh db-1 'redis-cli config set requirepass secret && echo requirepass secret >>/etc/redis/redis.conf'
  exits 2 "is not a network" keep --allow 10.0.0/24
  keep --allow 10.0.0.0/24
}
prepare_compose() {
  for h in $hosts; do ssh "$h" systemctl enable --quiet --now docker; done
  scp -q /compose_app.py db-1:/
  # No registry is reachable, so the image consists of the host's own programs.
  ssh db-1 bash -eu -o pipefail <<'SH'
tar -chf /tmp/image.tar /usr/bin/python3 $(ldd /usr/bin/python3 | grep -o '/lib[^ ]* (' | cut -d ' ' -f 1) /compose_app.py /usr/lib/python3.* 2>/dev/null
docker import /tmp/image.tar wiki:1
mkdir /srv/wiki
cd /srv/wiki
cat >compose.yaml <<'YAML'
services:
  app:
    image: wiki:1
    command: /usr/bin/python3 /compose_app.py
    restart: always
    ports: ["8080:80", "8081:81", "127.0.0.1:8082:82", "8083:83/udp"]
    environment: {DIRS: /files, PORTS: 80 81 82}
    volumes: ["./files:/files"]
YAML
docker compose --progress quiet up -d </dev/null
SH
  for h in db-2 node-3; do ssh db-1 docker save wiki:1 | ssh "$h" docker load; done
  enter "naradctl-plane setup $hosts --stores compose"
}
admit_wiki() {
  prints ":8080, :8081 will be forwarded" keep
  grep -q 'admits all clients' /tmp/output
  prints "not kept: UDP port 8083" move db-2 --dry-run
  ssh db-1 iptables -I DOCKER-USER -s 192.168.7.0/24 -j REJECT
  exits 3 "needs --allow" keep
  keep --allow 10.0.0.0/24
}
# The workstation is an outsider when it connects to db-1's address in a second network.
outside=192.168.7.11
ip address add 192.168.7.9/24 dev host0
eventually ssh db-1 ip address replace $outside/24 dev host0
refuses_outsider() { ! put $outside "$1" 3000001 && eventually prints "not admitted: 192.168.7.9" keep --status; }

story() { # story TOPIC PORT ADOPTION…
  topic=$1
  local i since to=node-3
  say "$topic is adopted, and db-1 keeps its addresses once it is safe"
  enter "naradctl-plane store adopt $topic --node db-1 ${*:3}"
  follow
  if [ -n "$keep_unit" ]; then # the packages' own servers are in the way
    for i in db-2 node-3; do
      move $i --dry-run >/tmp/output 2>&1 || follow
      eventually move $i --dry-run
    done
  fi
  exits 5 "keeps no address" keep --status
  exits 5 "is not on this host" ssh db-2 naradctl-plane routes "$topic" --keep-address
  prints "--keep-address" move db-2 --dry-run
  [ "$(grep -e --keep-address /tmp/output | cut -d ' ' -f 1)" = note: ]
  naradctl-plane cluster maintenance start db-1 --evacuate --dry-run >/tmp/output 2>&1 || true
  grep "^$topic/0 " /tmp/output
  if grep -e --keep-address /tmp/output; then false; fi
  naradctl-plane cluster decommission db-1 --dry-run >/tmp/output 2>&1 || true
  if grep -e "$topic/0 --keep-address" /tmp/output; then false; fi
  "admit_$topic"
  prints "will be forwarded once another host serves" keep
  grep -q "admits clients from 10.0.0.0/24 and" /tmp/output
  prints "its present host will forward" move db-2 --dry-run

  say "$topic moves $moves times"
  naradctl-plane routes "$topic" --listen "127.0.0.1:1$2" &
  local proxy=$!
  rm -f /tmp/stop
  write proxy 127.0.0.1 "1$2" 0 &
  local clients=$!
  write old db-1 "$2" 1 &
  clients+=" $!"
  eventually wrote_since "$EPOCHREALTIME"
  for i in $(seq "$moves"); do
    [ $to = db-2 ] && to=node-3 || to=db-2
    since=$EPOCHREALTIME
    move $to --wait >/tmp/output 2>&1 || { cat /tmp/output && false; }
    eventually wrote_since "$EPOCHREALTIME"
    echo "$topic, move $i: $(grep -o 'downtime [0-9.m]*s' /tmp/output | tail -n 1); longest gap $(gap "$since" proxy) through the proxy, $(gap "$since" old) through the old address"
  done
  touch /tmp/stop
  # shellcheck disable=SC2086
  wait $clients
  kill $proxy
  cat /tmp/proxy /tmp/old >$ledger
  has_every_write $to

  say "db-1 serves its own clients too, names all of them, and does not get $topic back"
  ssh db-1 "exec 3<>/dev/tcp/127.0.0.1/$2"
  eventually prints "127.0.0.1  " keep --status
  prints "10.0.0.9  " keep --status
  exits 3 "db-1 forwards the old addresses of $topic/0" move db-1
  naradctl-plane cluster decommission $to --dry-run >/tmp/output 2>&1 || true
  grep -E "^$topic/0 +$to +(db-2|node-3) " /tmp/output
  naradctl-plane cluster decommission db-1 --dry-run >/tmp/output 2>&1 || true
  grep "^warning: db-1 keeps .* for $topic/0" /tmp/output
  port=$2

  say "db-1 admits only the allowed networks, and the command can change them after the move"
  [ "$topic" = cache ] || refuses_outsider "$port" # Redis has not bound that address
  prints "admits clients from 192.168.7.0/24 and" keep --allow 192.168.7.0/24
  if put db-1 "$port" 3000003; then false; fi
  keep --remove
  exits 5 "--allow NETWORK" keep
  prints "admits all clients" keep --allow all --hold-timeout 40s
  put $outside "$port" 3000005
  keep --allow 10.0.0.0/24
  keep --max-connections 100
  prints "--hold-timeout=40s --max-connections=100" ssh db-1 systemctl cat "naradctl-plane-keep-$topic-0"
  refuses_outsider "$port"
  put db-1 "$port" 3000007
}

if ssh db-1 command -v docker >/dev/null; then
  prepare_compose
  story wiki 8080 --store compose --dir /srv/wiki
  curl -fsS db-1:8081 >/dev/null
else
  prepare_databases
  [ "$TOPICS" = shop ] || story cache 6379 --store redis --dir /var/lib/redis $keep_unit
  story shop 5432 --store postgresql $keep_unit
fi

say "the address survives a reboot without the controllers"
controllers() { for h in $hosts; do ssh "$h" "! systemctl -q is-enabled naradctl-plane-controller || systemctl $1 naradctl-plane-controller"; done; }
controllers stop
boot=$(ssh db-1 cat /proc/sys/kernel/random/boot_id)
ssh db-1 systemctl reboot || true
eventually ssh db-1 "! grep $boot /proc/sys/kernel/random/boot_id"
eventually put db-1 "$port" 1
controllers start

say "after its removal, the service can return"
# Without this wait, a dry run could pass before the new leader has the heartbeat that still names the proxy.
eventually exits 3 "db-1 forwards the old addresses" move db-1 --dry-run
eventually prints "no longer keeps" keep --remove
exits 5 "keeps no address" keep --status
eventually move db-1 --dry-run
move db-1 --wait
has_every_write db-1

say "a release names a kept address, which goes on working"
keep
move db-2 --wait
eventually put db-1 "$port" 2000001
prints "warning: db-1 keeps" naradctl-plane store release "$topic"
put db-1 "$port" 2000003
prints "is forwarded to" keep --max-connections 100
put db-1 "$port" 2000005
echo "verdict: PASS in ${SECONDS}s"
