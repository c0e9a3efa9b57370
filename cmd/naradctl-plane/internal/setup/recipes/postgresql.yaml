# PostgreSQL under systemd, one server per partition. It listens on a socket in /run/postgresql-TOPIC-INDEX.
#
#   naradctl-plane store test exec:/etc/naradctl-plane/stores/postgresql.yaml --dir /var/lib/postgresql/test \
#     --write 'runuser -u postgres -- psql -h /run/postgresql-{topic}-{index} -qc "create table if not exists {key} ()"' \
#     --read 'runuser -u postgres -- psql -h /run/postgresql-{topic}-{index} -qc "select from {key}"'

version: /usr/lib/postgresql/15/bin/postgres --version

# The file format depends on the CPU architecture, and the sort order of indexes on the C library.
needs:
  - uname -m
  - getconf GNU_LIBC_VERSION

create: |
  chown postgres:postgres "{directory}"
  runuser -u postgres -- /usr/lib/postgresql/15/bin/initdb --pgdata "{directory}" --auth peer --auth-host scram-sha-256 --encoding UTF8

# A transient unit disappears after a reboot or a crash, so only the agent starts the server. KillMode=mixed sends
# SIGINT (fast shutdown) to the postmaster alone.
start: |
  systemctl is-active --quiet postgresql-{topic}-{index} || systemd-run --quiet --collect --unit postgresql-{topic}-{index} \
    --service-type notify --uid postgres --gid postgres --property KillMode=mixed --property KillSignal=SIGINT \
    --property TimeoutSec=infinity --property RuntimeDirectory=postgresql-{topic}-{index} \
    /usr/lib/postgresql/15/bin/postgres -D "{directory}" -c listen_addresses= -c unix_socket_directories=/run/postgresql-{topic}-{index} ||
    { journalctl --unit postgresql-{topic}-{index} --lines 10 --output cat; exit 1; }

# The checkpoint runs while clients are still served, which shortens the shutdown. Exit status 5 means that the unit
# no longer exists.
stop: |
  timeout 45 runuser -u postgres -- /usr/lib/postgresql/15/bin/psql -Xwq -h /run/postgresql-{topic}-{index} \
    -p "$(sed -n 4p "{directory}/postmaster.pid")" -c CHECKPOINT || true
  systemctl stop --job-mode=ignore-requirements postgresql-{topic}-{index} || [ $? = 5 ]

# Lines 4 and 5 of postmaster.pid hold the port and the socket directory.
health: |
  pid="{directory}/postmaster.pid"
  [ -e "$pid" ]
  runuser -u postgres -- /usr/lib/postgresql/15/bin/pg_isready -p "$(sed -n 4p "$pid")" -h "$(sed -n 5p "$pid")"

# List the locales and libraries that the server and its databases need.
offer: |
  for file in postgresql.conf pg_hba.conf; do
    [ -e "{directory}/$file" ] ||
      { echo "$file is outside the data directory and would not move: use the built-in postgresql driver"; exit 1; }
  done
  [ -z "$down" ] || exit 0 # only a running server can list them
  cd /
  pid="{directory}/postmaster.pid"
  [ -e "$pid" ] || { echo "the server is not running"; exit 1; }
  export PGPORT="$(sed -n 4p "$pid")" PGHOST="$(sed -n 5p "$pid")"
  sql() { PGDATABASE=$1 runuser -u postgres -- /usr/lib/postgresql/15/bin/psql -XwAt -c "$2" </dev/null; }
  sql postgres "select 'locale ' || unnest(array[datcollate, datctype]) from pg_database
    union select 'locale ' || setting from pg_settings where name ~ '^lc_'
    union select 'library ' || btrim(unnest(string_to_array(setting, ',')), ' \"') from pg_settings
      where name in ('shared_preload_libraries', 'session_preload_libraries')"
  databases=$(sql postgres "select datname from pg_database where datallowconn and datconnlimit <> -2")
  printf '%s\n' "$databases" | while IFS= read -r database; do
    sql "$database" "select 'library ' || probin from pg_proc where probin <> '' and oid >= 16384
      union select 'locale ' || collcollate from pg_collation
        where collprovider = 'c' and oid in (select refobjid from pg_depend where refclassid = 'pg_collation'::regclass)"
  done

preflight: |
  fail() { echo "$*"; exit 1; }
  printf '%s\n' "$offer" | sort -u | while read -r key value; do
    case $key in
    locale) [ -z "$(LC_ALL=$value locale 2>&1 >/dev/null)" ] || fail "locale $value is missing: generate it with locale-gen" ;;
    library)
      file=${value#'$libdir/'}
      case $file in /*) ;; *) file=/usr/lib/postgresql/15/lib/$file ;; esac
      [ -e "$file" ] || [ -e "$file.so" ] || fail "library $value is missing: install its package" ;;
    esac
  done

# Single-user mode opens the copy without accepting connections.
check: runuser -u postgres -- /usr/lib/postgresql/15/bin/postgres --single -D "{directory}" template1 </dev/null

files:
  # These belong to a running server.
  omitted: [postmaster.pid, postmaster.opts, pgsql_tmp, "pg_internal.init*"]
