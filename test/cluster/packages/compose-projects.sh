# Sourced by compose.sh. It builds stand-ins for the images of six popular applications, and has their Compose files.
REGISTRY=10.0.0.9:5000
POSTGRES=$(echo /usr/lib/postgresql/*)

build_images() {
  local programs="$POSTGRES/bin/postgres $POSTGRES/bin/initdb $POSTGRES/bin/psql
    $POSTGRES/bin/pg_isready /usr/sbin/mariadbd /usr/bin/mariadb /usr/bin/mariadb-admin /usr/bin/redis-server
    /usr/bin/redis-cli /usr/bin/python3 /usr/bin/dash /usr/bin/sleep /usr/bin/ln /usr/bin/cp /usr/bin/chown /usr/bin/mkdir
    /usr/bin/setpriv /usr/bin/env $(ls /usr/lib/python3.*/lib-dynload/_sqlite3*)"
  mkdir -p /tmp/image/{etc,bin,tmp,data,html,var/run/mysqld}
  chmod 1777 /tmp/image/tmp /tmp/image/var/run/mysqld
  printf '%s\n' root:x:0:0::/:/bin/sh app:x:1500:1500::/data:/bin/sh >/tmp/image/etc/passwd
  echo 'from the image' >/tmp/image/html/index.html
  ln -sf /usr/bin/dash /tmp/image/bin/sh
  cp /services_app.py /compose_app.py /tmp/image/
  # shellcheck disable=SC2046,SC2086
  cp -rL --parents $programs $(ldd $programs | grep -oE '(/usr)?/lib[^ ]*' | grep -v : | sort -u) /usr/share/zoneinfo/UTC \
    $POSTGRES/lib/{plpgsql,dict_snowball}.so /usr/share/postgresql /usr/lib/python3.* /tmp/image/ 2>/dev/null || true
  mariadb-install-db --no-defaults --datadir=/tmp/image/empty-mariadb --innodb-log-file-size=8M --user=root >/dev/null
  # As in the official images, a database's entrypoint prepares its directory as root, and then changes its user.
  install -m 755 /dev/stdin /tmp/image/bin/database <<'SH'
#!/bin/sh -e
as="setpriv --reuid 1500 --regid 1500 --clear-groups"
case $1 in
mariadb)
  [ -e /data/mysql ] || { cp -r /empty-mariadb/. /data; mkdir /data/shop; chown -R 1500:1500 /data; }
  ln -sfT /var/run/mysqld/mysqld.sock /data/mysql.sock
  exec $as /usr/sbin/mariadbd --no-defaults --datadir=/data --socket=/var/run/mysqld/mysqld.sock --skip-grant-tables \
    --skip-name-resolve --innodb-log-file-size=8M --innodb-buffer-pool-size=32M ;;
postgres)
  [ -e /data/base ] || { chown 1500:1500 /data; $as /usr/lib/postgresql/*/bin/initdb -N -U postgres -A trust /data
    echo 'host all all all trust' >>/data/pg_hba.conf; }
  exec $as /usr/lib/postgresql/*/bin/postgres -D /data -k /tmp -h '*' -c shared_buffers=16MB ;;
redis) chown 1500:1500 /data; exec $as redis-server --dir /data --protected-mode no $2 $3 ;;
esac
SH
  tar -C /tmp/image -cf /tmp/image.tar .
  $cli import /tmp/image.tar $REGISTRY/app:1
  $cli import --change 'VOLUME /data' /tmp/image.tar $REGISTRY/database:1
  for image in app database; do $cli push -q $REGISTRY/$image:1; done
  cp /tmp/registry/docker/registry/v2/repositories/database/_manifests/tags/1/current/link /tmp/database.digest
}

compose_file() { # compose_file PROJECT
  local app="image: $REGISTRY/app:1" database="image: $REGISTRY/database:1" serve="command: python3 /compose_app.py"
  local psql="$POSTGRES/bin/psql -h db -U postgres -qAtc" mariadb="mariadb --skip-ssl -h db shop -BNe"
  local postgres="$database, command: database postgres, stop_signal: SIGINT"
  local pg_check="healthcheck: {test: $POSTGRES/bin/pg_isready -h 127.0.0.1, interval: 5s, start_period: 1m}"
  local mariadb_check="healthcheck: {test: mariadb-admin -h 127.0.0.1 ping, interval: 5s, start_period: 1m}"
  local wait="depends_on: {db: {condition: service_healthy}}"
  case $1 in
  cloud) cat <<YAML ;;
services:
  db: {$database, command: database mariadb, restart: always, volumes: ["db:/data"], $mariadb_check}
  redis: {$database, command: database redis --appendonly yes, restart: always}
  app:
    $app
    $serve
    restart: always
    ports: ["8081:80"]
    environment: {DIRS: /html, SQL: "$mariadb", REDIS: redis-cli -e -h redis}
    volumes: ["html:/html"]
    depends_on: {db: {condition: service_healthy}, redis: {condition: service_started}}
  cron: {$app, command: sleep infinity, restart: always, volumes: ["html:/html"], depends_on: [db, redis]}
  web: {$app, command: python3 -m http.server -d /html 80, stop_signal: SIGINT, restart: always, ports: ["8091:80"],
    volumes: ["html:/html:ro"], depends_on: [app]}
volumes: {db: {}, html: {}}
YAML
  git) cat <<YAML ;;
services:
  db: {$postgres, restart: always, volumes: ["./postgres:/data"], $pg_check}
  migrate: {$app, command: "$psql 'select 1'", $wait}
  app:
    image: localhost/git:1
    $serve
    restart: always
    ports: ["8082:80", "2222:22"]
    environment: {DIRS: /data, SQL: "$psql", PORTS: 80 22}
    volumes: ["./git:/data", "/etc/localtime:/etc/localtime:ro", "/etc/timezone:/etc/timezone:ro"]
    networks: [default, proxy]
    depends_on: {migrate: {condition: service_completed_successfully}, cache: {condition: service_started, required: false}}
  cache: {image: localhost/missing, profiles: [cache]}
  sidecar: {$app, entrypoint: [python3, -m, http.server], command: ["8000"], user: "1500", labels: {a: b}, stop_signal: SIGINT,
    network_mode: "service:app"}
networks: {proxy: {external: true}}
YAML
  photos) cat <<YAML ;;
name: immich
services:
  db: {container_name: photos_db, $postgres, restart: always, volumes: ["\${DB_LOCATION}:/data"], $pg_check}
  redis: {container_name: photos_redis, image: "$REGISTRY/database:1@$(cat /tmp/database.digest)", command: database redis}
  learning: {container_name: photos_learning, $app, $serve, environment: {DIRS: /cache}, volumes: ["cache:/cache"]}
  server:
    container_name: photos_server
    $app
    $serve
    restart: always
    env_file: [.env]
    ports: ["8083:80"]
    volumes: ["\${UPLOAD_LOCATION}:/upload"]
    $wait
  backup: {$app, command: cp /compose_app.py /backups, profiles: [jobs], volumes: ["backups:/backups"]}
volumes: {cache: {}, backups: {}}
YAML
  blog) cat <<YAML ;;
services:
  db: {$database, command: database mariadb, restart: always, volumes: ["db:/data"]}
  app: {$app, $serve, restart: always, ports: ["8084:80"], environment: {DIRS: /html, SQL: "$mariadb"}, volumes: ["html:/html"]}
volumes: {db: {}, html: {}}
YAML
  papers) cat <<YAML ;;
services:
  db: {$postgres, restart: unless-stopped, volumes: ["db:/data"]}
  redis: {$database, command: database redis, restart: unless-stopped, volumes: ["redis:/data"]}
  web:
    $app
    $serve
    restart: unless-stopped
    environment: {DIRS: /data /media /export /consume, SQL: "$psql", REDIS: redis-cli -e -h redis}
    volumes: ["data:/data", "media:/media", "./export:/export", "./consume:/consume"]
    depends_on: [db, redis]
    healthcheck: {test: [CMD, python3, -c, "__import__('socket').create_connection(('127.0.0.1',80))"], interval: 30s}
volumes: {db: {}, redis: {}, data: {}, media: {}}
YAML
  vault) cat <<YAML ;;
services:
  vault:
    $app
    command: [sh, -c, "[ ! -e /host/broken ] || . /host/broken; exec python3 /services_app.py /data/vault.db 80"]
    ports: ["8086:80"]
    volumes: ["./data:/data", "/etc/vault:/host:ro"]
    healthcheck: {test: [CMD, python3, -c, "__import__('socket').create_connection(('127.0.0.1',80))"], interval: 60s}
YAML
  esac
}
