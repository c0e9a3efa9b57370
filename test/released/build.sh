#!/bin/sh
# build.sh BINARY [TAGS] builds a release from git history: commit $RELEASE, or else the latest one.
# It inherits GOFLAGS, so under make it shares the build cache with the current version.
set -e
commit=${RELEASE:-$(tail -n 1 "$(dirname "$0")/RELEASES")}
git cat-file -e "$commit^{commit}" 2>/dev/null || { echo "this clone does not have the released commit $commit" >&2; exit 1; }
case $1 in /*) out=$1 ;; *) out=$PWD/$1 ;; esac
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git archive "$commit" | tar x -C "$source"
cd "$source"
CGO_ENABLED=0 go build -trimpath -buildvcs=false -tags "$2" -o "$out.$$" ./cmd/naradctl-plane
mv "$out.$$" "$out" # a concurrent test must not find a partial file
