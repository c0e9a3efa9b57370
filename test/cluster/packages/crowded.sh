# Sourced by readme.sh once node-2 serves the topic shop. It crowds that host with other services, moves shop and a
# Redis away and back, and checks that nothing else has changed.
say "node-2 gets a second PostgreSQL, backup timers, three Redis instances, an application and a Compose project"
ssh node-2 bash -eu -o pipefail <<'SH'
cd /
systemctl start --no-block docker
pg_createcluster 17 reports -- --no-sync >/dev/null
port=7000
for name in cache queue sessions; do
  port=$((port + 1))
  install -d -o redis -g redis -m 750 /var/lib/redis/$name
  printf '%s\n' "port $port" "dir /var/lib/redis/$name" | install -o redis -g redis -m 640 /dev/stdin /etc/redis/redis-$name.conf
done
needs="redis-server@cache.service postgresql@17-main.service"
printf '%s\n' '[Unit]' "Requires=$needs" "After=$needs" '[Service]' 'ExecStart=sleep infinity' >/etc/systemd/system/worker.service
systemctl enable -q --now redis-server@{cache,queue,sessions} pg_{dump,basebackup}@17-{main,reports}.timer
systemctl start postgresql@17-reports worker
for port in 7001 7002 7003; do printf 'set port %s\nsave\n' $port | redis-cli -p $port >/dev/null; done
echo "an operator's backup" >/var/lib/redis/cache/backup.rdb
runuser -u postgres -- psql -qp 5433 -c 'create table reports as select 42'

tar -ch /usr/bin/sleep $(ldd /usr/bin/sleep | grep -o '/lib[^ ]* (' | cut -d ' ' -f 1) 2>/dev/null >/tmp/image.tar
systemctl start docker
docker import /tmp/image.tar idle:1 >/dev/null
mkdir -p /srv/wiki/pages
echo welcome >/srv/wiki/pages/home
echo 'services: {app: {image: "idle:1", command: /usr/bin/sleep infinity, volumes: ["./pages:/pages"]}}' >/srv/wiki/compose.yaml
docker compose --project-directory /srv/wiki --progress quiet up -d </dev/null
ip address add 10.0.1.2/24 dev host0
SH
# pg_hba.conf does not admit this network.
ip address add 10.0.1.9/24 dev host0
outsider_is_refused() { psql -h node-2 -qc '' && ! psql -h 10.0.1.2 -qc ''; }
exits 2 "no pg_hba.conf entry" psql -h 10.0.1.2 -qc ''

neighbors() { # prints the processes, files and data that no move may change
  ssh node-2 bash -eu -o pipefail <<'SH'
cd /
systemctl show -p Id,MainPID,ActiveState,InvocationID,UnitFileState worker docker postgresql@17-reports \
  redis-server@{queue,sessions} pg_{dump,basebackup}@17-{main,reports}.timer
docker inspect --format '{{.State.Pid}}' wiki-app-1
find /var/lib/redis/{queue,sessions} /etc/redis /etc/postgresql/17/reports /srv/wiki -type f ! -name '*redis-cache.conf*' \
  -exec sha256sum {} + | sort
# A running PostgreSQL changes its own files.
runuser -u postgres -- psql -Atp 5433 -c 'table reports'
SH
}
neighbors >/tmp/neighbors
unchanged() { neighbors | diff /tmp/neighbors -; }
move() { naradctl-plane cluster move start "$1/0" --timeout 5m --to "${@:2}"; }
status() { naradctl-plane cluster status -o wide; }
lacks() { "${@:2}" >/tmp/output && ! grep -F -- "$1" /tmp/output; } # lacks TEXT COMMAND…

# node-1 lacks the package's directory, and has a stopped Redis that would take the port of cache at boot.
ssh node-1 'set -e; rmdir /var/lib/redis
  printf "port 7001\ndir /tmp\n" >/etc/redis/redis-spare.conf; systemctl enable -q --no-reload redis-server@spare'
enter "naradctl-plane setup $hosts --stores postgresql,redis"
enter "naradctl-plane store adopt cache --store redis --node node-2 --dir /var/lib/redis/cache --keep-unit"
eventually ssh node-2 naradctl-plane routes shop --keep-address

say "the moves name what belongs to each service, and leave the rest alone"
prints worker.service move cache node-1 --wait
grep -q "redis-server@spare.service is stopped .* port 7001" /tmp/output
grep -q backup.rdb /tmp/output
grep -q "cron jobs" /tmp/output
[ "$(ssh node-1 stat -c %U:%G:%a /var/lib/redis)" = redis:redis:750 ]
prints worker.service move shop node-1 --wait
grep -qF "pg_dump@17-main.service (started by" /tmp/output
# The checks before the move name the timers, and so does its result.
[ "$(grep -c 'enable --now pg_basebackup@17-main.timer pg_dump@17-main.timer"' /tmp/output)" = 2 ]
eventually outsider_is_refused
unchanged

say "status reports timers_left until its command has run"
eventually prints pg_dump@17-main.timer status
enter "$(grep -om1 'ssh .* systemctl enable --now .*' /tmp/output)"
ssh node-1 systemctl is-active -q pg_dump@17-main.timer
eventually lacks .timer status

say "both services return, and their old copies expire"
ssh node-2 naradctl-plane routes shop --keep-address --remove
naradctl-plane cluster settings set reclaim_after=1s reclaim_adopted_after=1s
move cache node-2 --wait
eventually move shop node-2 --dry-run
move shop node-2 --wait
eventually audits_passed 5
no_old_copies() { for h in $hosts; do ssh "$h" "find /var/lib/{redis,postgresql} -name naradctl-plane.json"; done | sort | diff - <(printf '/var/lib/%s/naradctl-plane.json\n' postgresql/17/main redis/cache); }
eventually no_old_copies
eventually status_is_ok
unchanged
outsider_is_refused
has_every_write node-2
[ "$(ssh node-2 redis-cli -p 7001 get port)" = 7001 ]
[ "$(ssh node-2 'find /var/lib -ignore_readdir_race -name backup.rdb -exec cat {} +')" = "an operator's backup" ]
