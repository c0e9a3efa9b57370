# Sourced by the stories of databases that keep their units. node-1 and node-2 are managed, and node-3 is the control.
# The workstation keeps a ledger of each database's acknowledged writes.
hosts="node-1 node-2 node-3"
. /setup-lib.sh
trap 'echo "verdict: FAIL in ${BASH_SOURCE[0]}:$LINENO (callers: ${BASH_LINENO[*]}): $BASH_COMMAND"' ERR
trap '[ $? = 0 ] || { naradctl-plane cluster status -o wide; naradctl-plane cluster moves --history -o wide; }' EXIT
export LC_ALL=C.UTF-8 PGUSER=postgres PGPASSWORD=secret PGCONNECT_TIMEOUT=5
# Debian's /usr/bin/psql is a slow wrapper.
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
declare -A unit=([shop]=postgresql@17-main.service [cache]=redis-server.service)
declare -A store=([shop]=postgresql [cache]=redis)
declare -A clients=()

put_shop() { timeout 10 psql -h "$1" -qc "insert into orders values ($2)"; }
list_shop() { psql -h "$1" -Atc 'select id from orders'; }
put_cache() { [ "$(timeout 10 redis-cli -h "$1" rpush orders "$2")" -gt 0 ]; }
list_cache() { redis-cli -h "$1" lrange orders 0 -1; }
answers_shop() { psql -h "$1" -qc 'create temporary table probe ()'; }
answers_cache() { [ "$(timeout 5 redis-cli -h "$1" set probe 1)" = OK ]; }
serves() { "answers_$1" "$2" >/dev/null 2>&1; } # serves TOPIC HOST: it accepts a write
refuses() { ! serves "$@"; }

install_databases() { # install_databases HOST: enables both servers, with an administrator's changes
  ssh "$1" bash -se <<'HOST'
cd /
address=$(ip -4 -o address show host0 | awk '{ sub("/.*", "", $4); print $4 }')
pg_conftool set listen_addresses '*'
echo "work_mem = 7MB" >/etc/postgresql/17/main/conf.d/tuning.conf
echo "TZ = 'Asia/Tokyo'" >>/etc/postgresql/17/main/environment
echo "host all all 10.0.0.0/24 scram-sha-256" >>/etc/postgresql/17/main/pg_hba.conf
sed -i "s/^bind .*/bind 127.0.0.1 $address/; s/^protected-mode .*/protected-mode no/" /etc/redis/redis.conf
systemctl enable -q postgresql redis-server
systemctl restart postgresql postgresql@17-main redis-server
runuser -u postgres -- psql -q -c "alter role postgres password 'secret'" -c 'create table orders (id int primary key)'
HOST
}

start_client() { # start_client TOPIC: offers each write to both hosts, and notes those that acknowledge it
  local h id
  id=$(awk '{ last = $1 } END { print last + 1000 }' "/tmp/$1.ledger" 2>/dev/null || echo 0)
  rm -f "/tmp/$1.stop"
  until [ -e "/tmp/$1.stop" ]; do
    for h in node-1 node-2; do
      id=$((id + 1))
      if "put_$1" $h $id >/dev/null 2>&1; then echo "$id $h" >>"/tmp/$1.ledger"; fi
    done
    sleep 0.1
  done &
  clients[$1]=$!
}
stop_client() {
  touch "/tmp/$1.stop"
  wait "${clients[$1]}"
}
# A write that a second server has acknowledged is missing on the owner, too.
has_every_write() { # has_every_write TOPIC HOST
  local missing
  cut -d ' ' -f 1 "/tmp/$1.ledger" | sort >/tmp/acknowledged
  "list_$1" "$2" | sort >/tmp/stored
  missing=$(comm -23 /tmp/acknowledged /tmp/stored | xargs)
  [ -s /tmp/acknowledged ] && [ -z "$missing" ] || { echo "$2 lacks the writes $missing of $1" && false; }
}

owner() { naradctl-plane topic describe "$1" -o json | grep -om1 '"owner": *"[^"]*"' | cut -d '"' -f 4; }
other() { if [ "$1" = node-1 ]; then echo node-2; else echo node-1; fi; }
status_is_ok() { [ "$(naradctl-plane cluster status --check | sed -n 1p | cut -d ' ' -f 1)" = OK ]; }
status_says() { naradctl-plane cluster status -o wide | grep -F -- "$1"; }
move() { naradctl-plane cluster move start "$1/0" --to "$2" --wait --timeout 5m 2>&1 | tail -n 1; }
has_not_failed() { [ "$(ssh "$1" systemctl is-failed "${unit[$2]}")" != failed ]; }
main_pid() { ssh "$1" systemctl show --value -p MainPID "${unit[$2]}"; }
is_active() { ssh "$1" systemctl is-active -q "${unit[$2]}"; }

boot_id() { ssh -o ConnectTimeout=2 "$1" systemctl show --value -p InvocationID ssh; }
rebooted() { local id && id=$(boot_id "$1") && [ -n "$id" ] && [ "$id" != "$2" ]; }
reboot_host() { # reboot_host HOST [-ff]: returns once it is up again. -ff kills everything at once
  local old
  old=$(boot_id "$1")
  timeout 5 ssh "$1" systemctl reboot "${@:2}" >/dev/null 2>&1 || true
  eventually rebooted "$1" "$old"
}
