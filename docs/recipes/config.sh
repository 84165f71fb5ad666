#!/bin/sh
# Configuration that is read at the start, and again whenever it changes.
#
# A reader reads all settings at one revision, and watches from the next one. Settings that belong together are changed in
# one transaction, so that no reader sees one change without the other.
set -eu

read_config() { etcdctl get --prefix recipes/config/ --print-value-only | paste -s -d ' ' -; }
etcdctl txn > /dev/null <<'TXN'

put recipes/config/db/host one
put recipes/config/db/port 1


TXN
echo "read: $(read_config)"
revision=$(etcdctl get recipes/config/db/host -w fields | sed -n 's/^"Revision" : //p')
# `watch` runs the command after each change.
etcdctl watch --prefix recipes/config/ --rev=$((revision + 1)) -- sh -c 'echo changed' > changes.txt &
watch=$!
etcdctl txn > /dev/null <<'TXN'

put recipes/config/db/host two
put recipes/config/db/port 2


TXN
until grep -qs changed changes.txt; do sleep 0.1; done
echo "read again: $(read_config)"
kill $watch
