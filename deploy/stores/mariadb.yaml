# The mariadb unit of Debian and Ubuntu, configured in /etc/mysql (docs/mariadb.md):
#
#   naradctl-plane store adopt shop --store mariadb --node node-1 --dir /var/lib/mysql --keep-path --balance off

version: mariadbd --version

needs:
  - uname -m

# Without its system tables, the server would start with no data. A failed unit is stopped, so that it stays down.
start: |
  fail() { echo "$*"; exit 1; }
  datadir=$(my_print_defaults --mysqld | sed -n 's/^--datadir=//p' | tail -n 1)
  [ "${datadir:-/var/lib/mysql}" -ef "{directory}" ] || fail "the datadir in /etc/mysql is not {directory}"
  [ -d "{directory}/mysql" ] || fail "{directory} has no system tables"
  systemctl reset-failed mariadb 2>/dev/null || true
  systemctl start mariadb || {
    systemctl stop --job-mode=ignore-requirements mariadb
    journalctl --identifier mariadbd --lines 10 --output cat
    exit 1
  }

# Stop the unit only if it serves this directory.
stop: |
  pid=$(systemctl show --property MainPID --value mariadb)
  [ ! "/proc/$pid/cwd" -ef "{directory}" ] || systemctl stop --job-mode=ignore-requirements mariadb

# This also succeeds if the server refuses the login.
health: mariadb-admin --connect-timeout 4 ping

# Prints the version, the port, the active plugins, the files that the options name, and the options.
# A value is hashed, because it may be secret.
offer: |
  fail() { echo "$*"; exit 1; }
  login=/etc/naradctl-plane/mariadb.cnf
  [ ! -e $login ] || extra=--defaults-extra-file=$login
  sql() { mariadb $extra --batch --skip-column-names --connect-timeout 10 --execute "$1"; }
  readable() { setpriv --reuid mysql --regid mysql --init-groups test -r "$1"; }
  ! systemctl is-enabled --quiet mariadb || fail "the unit would start without the agent at boot: systemctl disable mariadb"
  for socket in mariadb.socket mariadb-extra.socket; do
    ! systemctl is-active --quiet $socket || fail "$socket could start the server: systemctl disable --now $socket"
  done
  [ -z "$(find "{directory}" -name '*.isl')" ] || fail "a table with a DATA DIRECTORY would not move: rebuild it without one"
  options="options $(my_print_defaults --mysqld | grep -v '^--bind.address=' | sha256sum)"
  my_print_defaults --mysqld | sed -En 's#^--([^=]+)=(FILE:)?(/.*)#\1 \3#p' | while read -r option path; do
    case $option in datadir | socket | pid?file) continue ;; *log*) path=${path%/*} ;; esac # the server creates these
    case $path/ in "{directory}"/*) continue ;; esac
    ! readable "$path" || echo "file $path"
  done
  if [ -n "$down" ]; then # the option files stand in for the server
    given=$(my_print_defaults --mysqld | awk -F= -v OFS== '{ gsub("-", "_", $1); print substr($0, 3) }')
    outside=$(printf '%s\n' "$given" | grep -vF '={directory}/' |
      sed -En 's#^(innodb_(data_home_dir|log_group_home_dir|undo_directory)|aria_log_dir_path|log_bin|relay_log)=(\.\.)?/.*#\1#p')
    [ -z "$outside" ] || fail $outside "names files outside the data directory, which would not move: put the files in the data directory"
    ! printf '%s\n' "$given" | grep -Eiqx 'wsrep_on(=(on|1|true))?' || fail "the server is a Galera member: add a member instead"
    mariadbd --version | sed -E 's/.* Ver ([0-9.]+).*/version \1/'
    echo "$options"
    exit
  fi
  refusal=$(sql 'do 0' 2>&1) ||
    fail "cannot log in as root ($refusal): if root has a password, put the password in a [client] section of $login, with mode 600"
  outside=$(sql "select lower(variable_name) from information_schema.global_variables
    where variable_name in ('innodb_data_home_dir', 'innodb_log_group_home_dir', 'innodb_undo_directory',
      'aria_log_dir_path', 'log_bin_basename', 'relay_log_basename')
    and (variable_value like '/%' and locate(@@datadir, concat(variable_value, '/')) <> 1 or variable_value like '../%')")
  [ -z "$outside" ] || fail $outside "names files outside the data directory, which would not move: put the files in the data directory"
  [ "$(sql 'select @@wsrep_on')" = 0 ] || fail "the server is a Galera member: add a member instead of moving this one"
  sql "select concat('version ', substring_index(@@version, '-', 1))
    union select concat('port ', @@port) from dual where not @@skip_networking
    union select concat('plugin ', @@plugin_dir, plugin_library) from information_schema.plugins where plugin_library <> ''"
  echo "$options"

preflight: |
  fail() { echo "$*"; exit 1; }
  ! systemctl is-active --quiet mariadb && ! systemctl is-enabled --quiet mariadb ||
    fail "MariaDB runs here, or would at boot: choose another node, or if it is unused: systemctl disable --now mariadb"
  for socket in mariadb.socket mariadb-extra.socket; do
    ! systemctl is-active --quiet $socket || fail "$socket could start the server: systemctl disable --now $socket"
  done
  datadir=$(my_print_defaults --mysqld | sed -n 's|/*$||; s/^--datadir=//p' | tail -n 1)
  [ "${datadir:=/var/lib/mysql}" = "{directory}" ] || fail "the unit serves $datadir: move with --dir $datadir"
  for address in $(my_print_defaults --mysqld | sed -n 's/^--bind.address=//p' | tail -n 1 | tr , '\n' | grep -x '[0-9.]*'); do
    case $address in 0.0.0.0 | 127.*) continue ;; esac
    grep -FwA 1 -- "-- $address" /proc/net/fib_trie | grep -q 'host LOCAL' ||
      fail "this host lacks the address $address: change bind-address in /etc/mysql"
  done
  installed=$(mariadbd --version | sed -E 's/.* Ver ([0-9.]+).*/\1/')
  printf '%s\n' "$offer" | while read -r key value; do
    case $key in
    version) [ "${value%.*}" = "${installed%.*}" ] && printf '%s\n' "$value" "$installed" | sort -CV ||
      fail "MariaDB $installed is installed: install $value, or a later patch of it" ;;
    port) [ -z "$(ss -Hltn "sport = :$value")" ] || fail "port $value is in use by another server: choose another node or port" ;;
    file) setpriv --reuid mysql --regid mysql --init-groups test -r "$value" ||
      fail "the options name $value, which the user mysql cannot read here: copy it from the source, with its owner" ;;
    plugin) [ -e "$value" ] || fail "plugin $value is missing: install its package" ;;
    options) [ "$value" = "$(my_print_defaults --mysqld | grep -v '^--bind.address=' | sha256sum)" ] ||
      fail "the server's options differ from the source's: copy /etc/mysql, and change only bind-address" ;;
    esac
  done
