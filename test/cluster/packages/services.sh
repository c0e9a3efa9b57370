#!/bin/bash
# Follows docs/containers.md, mariadb.md and sqlite.md on two hosts. Each service moves ten times, under writes and
# kills of the agents. Then both hosts reboot, and only the owner may serve. Its last line is the verdict.
hosts="db-1 db-2"
. /setup-lib.sh
trap 'echo "verdict: FAIL in line $LINENO: $BASH_COMMAND"; naradctl-plane cluster status; naradctl-plane cluster moves -o wide' ERR
export PGUSER=postgres PGCONNECT_TIMEOUT=2
MOVES=10 services="pg notes shop wiki"
both() { for h in $hosts; do ssh "$h" "set -e; $1"; done; }
guide() { # guide PAGE SED-SCRIPT: the page's commands that begin with naradctl-plane, up to the dry run, and those that they print
  sed -n '/^naradctl-plane .*--wait/q; /^naradctl-plane /p' "/$1.md" | sed "$2" | grep '' | timeout 300 bash -ev | tee /tmp/output
  follow
}
blocked() { # blocked TOPIC TEXT: the dry run names a blocker. An agent may have just restarted.
  local try
  for try in 1 2 3 4 5; do exits 3 "$2" naradctl-plane cluster move start "$1/0" --to db-2 --dry-run && return; sleep $try; done
  false
}

# For each service, put HOST ID stores an order, and list HOST prints all of them.
shop() { mariadb -h "$1" -u app -psecret --connect-timeout 2 -BNe "$2" shop; }
put_pg() { psql -h "$1" -qc "insert into orders values ($2)"; }
list_pg() { psql -h "$1" -Atc 'select * from orders'; }
put_shop() { shop "$1" "insert into orders values ($2)"; }
list_shop() { shop "$1" 'select * from orders'; }
put_notes() { curl -fsm 5 -X POST "$1:8080/$2"; }
list_notes() { curl -fsm 5 "$1:8080"; }
put_wiki() { curl -fsm 5 -X POST "$1:8081/$2"; }
list_wiki() { curl -fsm 5 "$1:8081"; }
put() { # put SERVICE: writes to whichever host accepts it, and notes the acknowledged order in the ledger
  local h id=$((${EPOCHREALTIME/./} / 1000 % 1000000000))
  for h in $hosts; do if "put_$1" "$h" $id 2>/dev/null; then echo $id >>"/tmp/$1.ledger" && return; fi; done
  return 1
}
write() { until [ -e /tmp/stop ]; do put "$1" || true; sleep 0.1; done; }
has_all() { "list_$1" "$2" | sort >/tmp/stored && [ -z "$(sort "/tmp/$1.ledger" | comm -23 - /tmp/stored)" ]; }
only_on() { has_all "$1" "$2" && ! "list_$1" "$3" >/dev/null 2>&1; }

say "both hosts get an image with PostgreSQL and Python, and give its user's ID to different accounts"
programs="/usr/lib/postgresql/15/bin/postgres /usr/lib/postgresql/15/bin/initdb /usr/lib/postgresql/15/bin/pg_isready
  /usr/bin/python3.11 /usr/bin/dash $(ls /usr/lib/python3.11/lib-dynload/_sqlite3*)"
mkdir -p /tmp/image/{etc,bin,tmp,data}
chmod 1777 /tmp/image/tmp
echo 'app:x:1500:1500::/data:/bin/sh' >/tmp/image/etc/passwd
ln -s /usr/bin/dash /tmp/image/bin/sh
cp /services_app.py /tmp/image/
# shellcheck disable=SC2046,SC2086
cp -rL --parents $programs $(ldd $programs | grep -o '/lib[^ ]*' | grep -v : | sort -u) /usr/lib/postgresql/15/lib/{plpgsql,dict_snowball}.so \
  /usr/share/postgresql/15 /usr/share/zoneinfo/UTC /usr/lib/python3.11 /tmp/image/ 2>/dev/null || true
tar -C /tmp/image -cf /tmp/image.tar .
for h in $hosts; do
  ssh "$h" 'cat >/etc/systemd/system/cgroups.service; systemctl enable -q --now cgroups' <<'UNIT'
[Unit]
Description=Let runc use the version 1 controllers, which systemd-nspawn mounts read-only
Before=naradctl-plane-agent.service
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'findmnt -nt cgroup -o TARGET | xargs -rn 1 mount -o remount,bind,rw'
[Install]
WantedBy=multi-user.target
UNIT
done
both 'mkdir -p /etc/containers
  printf "[containers]\ndefault_ulimits = [\"nofile=1024:1024\", \"nproc=1024:1024\"]\nkeyring = false\n" >/etc/containers/containers.conf
  printf "[engine]\nruntime = \"runc\"\ncgroup_manager = \"cgroupfs\"\n" >>/etc/containers/containers.conf
  systemctl enable --now podman.socket
  ln -s podman/podman.sock /run/docker.sock
  echo "L /run/docker.sock - - - - podman/podman.sock" >/etc/tmpfiles.d/docker.conf'
for h in $hosts; do ssh "$h" podman import -q - localhost/app:1 </tmp/image.tar; done
ssh db-1 useradd -u 1500 alice
ssh db-2 useradd -u 1501 alice

say "db-1 runs PostgreSQL in Podman, an application from a Compose file, MariaDB, and an application in a unit"
create_pg() { # create_pg HOST OPTION…
  ssh "$1" "mkdir -p /srv/pg; podman rm -if pg; podman create --name pg --network host --user 1500 --stop-signal INT \
    -v /srv/pg:/data ${*:2} /usr/lib/postgresql/15/bin/postgres -D /data -k /tmp -h '*'" >/dev/null
}
both 'systemctl mask -q --now postgresql@15-main redis-server'
ssh db-1 'set -e; install -d -o 1500 -g 1500 -m 700 /srv/pg
  podman run --rm --network host --user 1500 -v /srv/pg:/data app:1 /usr/lib/postgresql/15/bin/initdb -N -U postgres -A trust /data
  echo "host all all 10.0.0.0/24 trust" >>/srv/pg/pg_hba.conf' >/dev/null
create_pg db-1 app:1
ssh db-1 podman --remote start pg
eventually psql -h db-1 -qc 'create table orders (id int)'
for h in $hosts; do
  ssh "$h" 'mkdir -p /opt/notes; cat >/opt/notes/docker-compose.yml' <<'YAML'
services:
  notes:
    container_name: notes
    image: localhost/app:1
    command: /usr/bin/python3.11 /services_app.py /data/notes.db 8080
    network_mode: host
    restart: "no"
    volumes: [data:/data]
volumes:
  data:
YAML
  ssh "$h" 'cat >/usr/local/bin/wiki.py' </services_app.py
  ssh "$h" 'cat >/etc/systemd/system/wiki.service; systemctl daemon-reload' <<'UNIT'
[Service]
User=alice
WorkingDirectory=/var/lib/wiki
ExecStart=/usr/bin/python3 /usr/local/bin/wiki.py /var/lib/wiki/wiki.db 8081
[Install]
WantedBy=multi-user.target
UNIT
done
ssh db-1 'set -e; cd /opt/notes; docker-compose up -d
  install -d -o alice /var/lib/wiki; systemctl start wiki'
both 'printf "[mysqld]\nbind-address = 0.0.0.0\n" >/etc/mysql/mariadb.conf.d/99-shop.cnf'
ssh db-1 'systemctl start mariadb; mariadb' <<<"create database shop; create table shop.orders (id int);
  grant all on shop.* to app identified by 'secret';"
for service in $services; do eventually put "$service"; done

say "the agents get the recipes"
for h in $hosts; do
  ssh "$h" mkdir -p /etc/naradctl-plane
  scp -q /tmp/package/usr/share/doc/naradctl-plane/stores/{container,mariadb,sqlite}.yaml "$h:/etc/naradctl-plane/"
  ssh "$h" "sed 's|:-docker|:-podman --url unix:/run/podman/podman.sock|g' /etc/naradctl-plane/container.yaml >/etc/naradctl-plane/podman.yaml"
done
volume=$(ssh db-1 "docker volume inspect --format '{{.Mountpoint}}' notes_data")
guide containers '/setup/!d; s/container/podman/g'
guide containers '/setup/!d'
guide containers '/adopt/!d; s/--store container/--store podman/; s/app/pg/g'
guide containers "/adopt/!d; s|/srv/app|$volume|; s/app/notes/g"

say "dry runs block on what would fail later"
blocked pg "container pg is missing"
ssh db-2 'mkdir /tmp/other; tar -C /tmp/other -c . | podman import -q - localhost/app:2'
create_pg db-2 app:2
blocked pg "a different image"
create_pg db-2 --restart always app:1
blocked pg "restart policy always"
create_pg db-2 app:1
ssh db-2 systemd-run --unit squatter python3 -m http.server 5432
eventually curl -fs db-2:5432
blocked pg "port 5432 is in use"
ssh db-2 systemctl stop squatter
ssh db-2 'mkdir /srv/other; podman create --name notes -p 22:8080 -v /srv/other:/data app:1 /bin/sh'
blocked notes "must mount $volume at /data"
ssh db-2 "podman rm notes; docker volume create notes_data; podman create --name notes -p 22:8080 -v notes_data:/data app:1 /bin/sh"
blocked notes "port 22 is in use"
ssh db-2 'podman rm notes; podman volume rm notes_data; cd /opt/notes; docker-compose up --no-start'
guide mariadb ''
blocked shop "/var/lib/mysql"
ssh db-2 'mv /var/lib/mysql /var/lib/mysql.unused; echo "max_connections = 77" >>/etc/mysql/mariadb.conf.d/99-shop.cnf'
blocked shop "options differ"
ssh db-2 "sed -i /max_connections/d /etc/mysql/mariadb.conf.d/99-shop.cnf"
guide sqlite 's/app/wiki/g'
guide stores 's/redis-main/wiki/'
ssh db-1 systemctl enable wiki
blocked wiki "systemctl disable wiki.service"
ssh db-1 systemctl disable wiki

say "each service moves $MOVES times; notes is idle meanwhile, and every other round kills an agent"
for service in pg shop wiki; do write $service & done
from=db-1 to=db-2
for round in $(seq $MOVES); do
  for service in $services; do naradctl-plane cluster move start "$service/0" --to $to >/dev/null; done
  if ((round % 2 == 0)); then
    sleep "$((round / 4)).$((RANDOM % 10))"
    ssh "$( ((round % 4)) && echo $from || echo $to)" systemctl kill --kill-whom main --signal KILL naradctl-plane-agent
  fi
  for service in $services; do
    eventually "put_$service" $to 0
    ! "list_$service" $from >/dev/null 2>&1 || false
  done
  eventually prints "no moves in flight" naradctl-plane cluster moves
  eventually naradctl-plane cluster status --check
  put notes
  has_all notes $to
  [ "$(ssh $to 'stat -c %u /srv/pg/PG_VERSION; stat -c %U /var/lib/wiki/wiki.db' | xargs)" = "1500 alice" ]
  read -r from to <<<"$to $from"
done
touch /tmp/stop
wait
for service in $services; do only_on "$service" db-1 db-2; done
eventually prints OK naradctl-plane cluster status
naradctl-plane cluster moves --history -o wide

say "MariaDB's downtime at 1 GB under writes, against stop, rsync of the changes and start"
shop db-1 'create table items (id int primary key, n int, body blob)
  select seq id, 0 n, random_bytes(1000) body from seq_1_to_900000'
ssh db-1 du -sh /var/lib/mysql
outage() { # outage COMMAND…: runs it under writes, and prints the longest gap between two of them
  rm -f /tmp/stop /tmp/times
  until [ -e /tmp/stop ]; do
    for h in $hosts; do
      if shop "$h" 'set @id = floor(rand() * 900000); update items set n = n + 1 where id between @id and @id + 50' 2>/dev/null; then
        echo "$EPOCHREALTIME" >>/tmp/times
      fi
    done
    sleep 0.02
  done &
  eventually test -s /tmp/times
  "$@" >&2
  sleep 2
  touch /tmp/stop
  wait
  awk 'last && $1 - last > gap { gap = $1 - last } { last = $1 } END { printf "%.1f\n", gap }' /tmp/times
}
by_hand() { # The first copy runs while the server does. The server then starts where it was, which takes as long.
  ssh db-1 'set -e; copy() { rsync -a --delete --inplace --fsync /var/lib/mysql/ db-2:/var/lib/by-hand/; }
    copy || [ $? = 24 ]; systemctl stop mariadb; copy; systemctl start mariadb'
}
naradctl-plane cluster maintenance start db-1
manual=$(outage by_hand)
naradctl-plane cluster maintenance stop db-1
ssh db-2 rm -r /var/lib/by-hand
moved=$(outage naradctl-plane cluster move start shop/0 --to db-2 --wait --timeout 10m)

say "after a reboot of both hosts, only the owner serves"
for service in pg notes wiki; do naradctl-plane cluster move start "$service/0" --to db-2 --wait --timeout 3m | tail -n 1; done
for h in $hosts; do
  ssh "$h" 'touch /run/before-reboot; systemctl reboot' || true
  eventually ssh -o ConnectTimeout=1 "$h" test ! -e /run/before-reboot
done
for service in $services; do eventually has_all "$service" db-2; done
eventually prints OK naradctl-plane cluster status
ssh db-1 'podman start pg; docker start notes; systemctl start mariadb wiki' || true
for service in $services; do only_on "$service" db-2 db-1; done
echo "verdict: PASS $(cat /tmp/*.ledger | wc -l) writes kept; MariaDB was down ${moved}s, and ${manual}s with rsync"
