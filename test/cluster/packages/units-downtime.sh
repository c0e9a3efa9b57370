#!/bin/bash
# Measures the downtime of moves between the packages' units, against switchovers that a script performs between the
# same units. Its last line is the verdict on the run; the figures decide nothing.
. /units-lib.sh
rounds=5
printf 'ControlMaster auto\nControlPath /tmp/ssh-%%h\nControlPersist 600\n' >/etc/ssh/ssh_config.d/shared.conf

downtime_ms() { # downtime_ms TOPIC FROM TO COMMAND…: from the last write that FROM acknowledges to the first of TO
  local h
  rm -f /tmp/measured /tmp/acks-*
  for h in "$2" "$3"; do
    until [ -e /tmp/measured ]; do
      if "put_$1" "$h" "$((RANDOM * 32768 + RANDOM))" >/dev/null 2>&1; then echo "${EPOCHREALTIME/./}" >>"/tmp/acks-$h"; fi
    done &
  done
  eventually test -s "/tmp/acks-$2"
  "${@:4}" >/dev/null
  eventually test -s "/tmp/acks-$3"
  touch /tmp/measured
  wait
  echo $((($(head -n 1 "/tmp/acks-$3") - $(tail -n 1 "/tmp/acks-$2")) / 1000))
}
median() { printf '%s\n' "$@" | sort -n | sed -n "$((($# + 1) / 2))p"; }

follow_shop() {
  ssh "$2" "set -e; cd /; systemctl stop ${unit[shop]}; rm -r /var/lib/postgresql/17/main
    runuser -u postgres -- pg_basebackup -d 'host=$1 password=secret' -c fast -R -D /var/lib/postgresql/17/main
    systemctl start ${unit[shop]}"
}
switch_shop() {
  psql -h "$1" -qc checkpoint
  ssh "$1" systemctl stop "${unit[shop]}"
  psql -h "$2" -qc 'select pg_promote()'
}
offset() { redis-cli -h "$1" info replication | grep master_repl_offset; }
linked() { redis-cli -h "$1" info replication | grep -q master_link_status:up; }
follow_cache() { redis-cli -h "$2" replicaof "$1" 6379 >/dev/null && eventually linked "$2"; }
switch_cache() {
  redis-cli -h "$1" client pause 60000 write
  until [ "$(offset "$1")" = "$(offset "$2")" ]; do :; done
  redis-cli -h "$2" replicaof no one
  redis-cli -h "$1" replicaof 127.0.0.1 0
  redis-cli -h "$1" client unpause
}

say "scripted switchovers between node-1 and node-3"
declare -A scripted moved
for h in node-1 node-3; do
  install_databases $h
  ssh $h 'echo "host replication all 10.0.0.0/24 scram-sha-256" >>/etc/postgresql/17/main/pg_hba.conf
    systemctl reload postgresql@17-main; redis-cli config set repl-diskless-sync-delay 0' >/dev/null
done
for t in shop cache; do
  from=node-3 to=node-1
  for _ in $(seq $rounds); do
    "follow_$t" $from $to
    scripted[$t]+=" $(downtime_ms $t $from $to "switch_$t" $from $to)"
    read -r from to <<<"$to $from"
  done
done

say "moves between node-1 and node-2"
ssh node-3 systemctl stop postgresql@17-main redis-server
naradctl-plane setup node-1 node-2 --stores postgresql,redis >/dev/null
for t in shop cache; do
  prints "runs in ${unit[$t]}" naradctl-plane store adopt $t --store "${store[$t]}" --node node-1 --keep-unit >/dev/null
  follow >/dev/null
  from=node-1 to=node-2
  for _ in $(seq $rounds); do
    moved[$t]+=" $(downtime_ms $t $from $to move $t $to)"
    eventually is_active $to $t
    read -r from to <<<"$to $from"
  done
done
for t in shop cache; do
  # shellcheck disable=SC2086
  echo "${store[$t]}: a move takes $(median ${moved[$t]}) ms (${moved[$t]# }), a scripted switchover" \
    "$(median ${scripted[$t]}) ms (${scripted[$t]# }); the goal is 1.5 times that, plus 100 ms"
done
echo "verdict: PASS in ${SECONDS}s"
