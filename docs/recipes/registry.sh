#!/bin/sh
# A registry of services, which lists the running instances.
#
# An instance puts its address under the prefix of its service, with a lease that it keeps alive. Clients list the prefix,
# and then watch from the next revision on, so that they miss no change in between.
set -eu

register() { # instance, address: prints the lease
    lease=$(etcdctl lease grant 60 | cut -d ' ' -f 2)
    etcdctl put "recipes/registry/web/$1" "$2" --lease="$lease" > /dev/null
    echo "$lease"
}
a=$(register a 10.0.0.1:80)
b=$(register b 10.0.0.2:80)
etcdctl lease keep-alive "$a" > /dev/null &
alive=$!
echo "registered:" $(etcdctl get --prefix recipes/registry/web/ --print-value-only)

revision=$(etcdctl get --prefix recipes/registry/web/ -w fields | sed -n 's/^"Revision" : //p')
etcdctl watch --prefix recipes/registry/web/ --rev=$((revision + 1)) > watched.txt &
watch=$!
# The second instance crashes. The recipe revokes its lease instead of waiting until it expires.
etcdctl lease revoke "$b" > /dev/null
echo "alive:" $(etcdctl get --prefix recipes/registry/web/ --print-value-only)
until grep -qs web/b watched.txt; do sleep 0.1; done
echo "watched:" $(cat watched.txt)
kill $alive $watch
etcdctl lease revoke "$a" > /dev/null
