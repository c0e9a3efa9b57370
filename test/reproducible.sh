#!/usr/bin/env bash
# reproducible.sh builds the current commit twice for this platform, and compares the results. The second build differs
# in all that must not matter: the path, the tags, an untracked file, the environment, and an empty build cache.
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
platform=$(go env GOHOSTOS)/$(go env GOHOSTARCH)

git clone -q --no-tags . "$work/first"
make -s -C "$work/first" dist PLATFORMS="$platform"

git clone -q --no-tags . "$work/at/another/path"
cd "$work/at/another/path"
git tag v0.999.0
touch untracked
umask 077
TZ=Asia/Tokyo GOCACHE=$work/cache GOFLAGS=-tags=faults GOAMD64=v2 GOARM64=v8.1 make -s dist PLATFORMS="$platform"
diff -r "$work/first/bin/dist" bin/dist

# The bill of materials describes that binary, and lists each of its modules and the console's library.
binary=bin/dist/naradctl-plane-${platform/\//-}
listed() { grep -qF "$1" "$binary.cdx.json" || { echo "the bill of materials lacks $1" >&2; exit 1; }; }
listed "$(awk -v name="${binary##*/}" '$2 == name { print $1 }' bin/dist/SHA256SUMS | grep .)"
listed "\"version\": \"$("$binary" version | cut -d ' ' -f 2)+"
listed pkg:npm/preact@
go version -m "$binary" | awk '$1 == "dep" { sub(/\+/, "%2B", $3); print $2 "@" $3 }' | grep . |
  while read -r module; do listed "pkg:golang/$module"; done
cat bin/dist/SHA256SUMS
