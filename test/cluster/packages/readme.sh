#!/bin/bash
# Runs the README's PostgreSQL example verbatim on two bare hosts, under writes, and then crowded.sh. Its last line is the verdict.
hosts="node-1 node-2"
. /hosts-lib.sh
export PGPASSWORD=secret PGUSER=postgres PGCONNECT_TIMEOUT=30
# Debian's /usr/bin/psql is a slow wrapper.
PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
put() { psql -h "$1" -qc "insert into orders values ($2)"; }
list() { psql -h "$1" -Atc 'select id from orders'; }
servers() { ssh "$1" 'cat /proc/[0-9]*/comm 2>/dev/null; true' | awk '$0 == "postgres" { n++ } END { print n + 0 }'; }

say "both hosts run Debian's PostgreSQL, and node-1 has the data"
for h in $hosts; do eventually ssh "$h" pg_isready; done
ssh node-1 'set -e; cd /
  pg_conftool set listen_addresses "*"
  echo "host all all 10.0.0.0/24 scram-sha-256" | tee -a /etc/postgresql/*/main/pg_hba.conf >/dev/null
  systemctl restart "postgresql@*"'
eventually ssh node-1 pg_isready
ssh node-1 'cd /; runuser -u postgres -- psql -q -v ON_ERROR_STOP=1' <<'SQL'
alter role postgres password 'secret';
create table orders (id int primary key);
SQL
start_client
eventually acknowledged_by node-1

say "the README's commands"
mapfile -t lines < <(example README.md '--store postgresql')
[ ${#lines[@]} -gt 0 ]
for line in "${lines[@]}"; do
  enter "$line"
  case $line in *"store adopt"*) follow ;; esac
done

say "only node-2 runs the server, and it has every acknowledged write"
eventually acknowledged_by node-2
eventually audits_passed 1
eventually status_is_ok
stop_client
has_every_write node-2
[ "$(writers)" = "node-1 node-2" ]
[ "$(servers node-1)" = 0 ]
[ "$(servers node-2)" -gt 0 ]
say "it runs in Debian's unit, which the old host cannot start"
ssh node-2 'pg_lsclusters -h' | grep -q ' online '
eventually ssh node-2 systemctl is-active -q postgresql@17-main
ssh node-1 'systemctl start postgresql@17-main; [ "$(systemctl is-active postgresql@17-main)" = inactive ]'
say "the directories that the agent has created are as pg_createcluster creates them"
[ "$(ssh node-2 stat -c %U:%G:%a /{etc,var/lib}/postgresql/17 | uniq)" = postgres:postgres:755 ]

. /crowded.sh
echo "verdict: PASS $(wc -l <$ledger) writes kept in ${SECONDS}s"
