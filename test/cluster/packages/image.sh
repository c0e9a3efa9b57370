#!/bin/bash
# image.sh NAME prints the directory of a Debian image for run.sh, and builds the image unless it is cached.
# IMAGES is the cache's directory. Needs root and mmdebstrap.
set -euo pipefail
images=${IMAGES:-/var/tmp/naradctl-plane-images}
base=systemd,systemd-sysv,dbus,curl,iproute2,openssl,openssh-server
databases=redis-server,postgresql,sudo,tcsh
engines=podman,runc,netavark,aardvark-dns,iptables,docker.io,docker-compose,docker-registry
case $1 in
debian12) suite=bookworm packages=$base,redis-server ;;
debian12-databases) suite=bookworm packages=$base,$databases ;;
debian12-podman) suite=bookworm packages=$base,$databases,$engines,mariadb-server,rsync,python3,sqlite3 ;;
debian13) suite=trixie packages=$base,locales,sudo ;;
debian13-databases) suite=trixie packages=$base,sudo,postgresql,redis-server ;;
debian13-docker) suite=trixie packages=$base,sudo,postgresql,redis-server,docker.io,docker-cli,docker-compose,python3 ;;
debian13-compose) suite=trixie packages=$base,$databases,docker.io,docker-cli,docker-compose,docker-registry,mariadb-server,rsync,python3 ;;
*) echo "unknown image: $1" >&2 && exit 2 ;;
esac
[ "$(id -u)" = 0 ] || { echo "the tests in systemd containers need root" >&2 && exit 1; }

options=(--mode=root --variant=minbase --include="$packages" --dpkgopt=force-unsafe-io --aptopt='Acquire::Retries "5"')
# shellcheck disable=SC2016 # units.sh installs these packages again
[ "$1" != debian13-databases ] || options+=(--customize-hook='mkdir "$1/var/cache/debs" &&
  cp "$1"/var/cache/apt/archives/postgresql-17_*.deb "$1"/var/cache/apt/archives/redis-server_*.deb "$1/var/cache/debs"')
image=$images/$1-$(echo "$suite ${options[*]}" | sha256sum | cut -c 1-12)
install -d -m 700 "$images"
exec 9>"$image.lock"
flock 9
if [ ! -d "$image" ]; then
  echo "building $image" >&2
  # The image gets its name only when it is complete. An interrupted build leaves this directory to the next one.
  rm -rf --one-file-system "$image.partial"
  "$(dirname "$0")/isolate.sh" mmdebstrap "${options[@]}" "$suite" "$image.partial" http://deb.debian.org/debian \
    </dev/null >"$image.log" 2>&1 || { tail -n 40 "$image.log" >&2 && exit 1; }
  sync --file-system "$image.partial"
  mv "$image.partial" "$image"
fi
echo "$image"
