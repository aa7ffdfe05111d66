#!/bin/sh
# Makes this machine the member of this folder, which `stanchion init` has written. Needs root and the package stanchion.
# A later run updates the certificates and the list of members without a restart. It keeps keys, passwords and settings.
# With --leave, it updates only the list, and only if the machine is still this member.
set -eu
cd "$(dirname "$0")"
to=/etc/stanchion

refuse() {
    echo "install: $*" >&2
    exit 1
}
setting() { sed -n "s/^ETCD_$1=//p" stanchion.conf | tail -n 1; }
has_settings() { grep -qs '^[[:space:]]*[A-Za-z_]' "$@"; }
# copy OWNER MODE FILE: a running member never reads a partial file.
copy() {
    install -o "$1" -m "$2" "$3" "$to/.$3.new"
    mv "$to/.$3.new" "$to/$3"
}

name=$(setting NAME)
[ "$(id -u)" = 0 ] || refuse "run this script as root, for example with sudo"
if [ "${1:-}" = --leave ]; then
    cmp -s peer-key.pem $to/peer-key.pem || exit 0
    copy root 644 members
    echo "$name has the list of members, and leaves."
    exit
fi
[ -e $to/stanchion.conf ] && id etcd >/dev/null 2>&1 || refuse "install the package stanchion first"
if [ -e $to/peer-key.pem ]; then
    cmp -s peer-key.pem $to/peer-key.pem ||
        refuse "this machine has the key of another member or cluster than $name: $to/peer-key.pem. Use the folder of that member."
elif has_settings $to/stanchion.conf || [ -e $to/replaced-etcd.conf ]; then
    refuse "this machine has other settings, and would stop serving their data. If it may, empty $to/stanchion.conf and remove $to/replaced-etcd.conf."
else
    for file in *-key.pem root-password backup.*; do
        [ ! -e "$to/$file" ] || cmp -s "$file" "$to/$file" || refuse "$to/$file has another secret. Move it away."
    done
fi

backup=$(setting BACKUP_TO)
if ! has_settings $to/stanchion.conf && [ "${backup#/}" != "$backup" ]; then
    [ -d "$backup" ] || refuse "$backup is missing. Mount the directory for the backup on each machine."
    # An empty directory of root is a new one. A file server may refuse the change.
    find "$backup/" -maxdepth 0 -empty -user root -exec chown etcd {} + || true
    runuser -u etcd -- test -w "$backup" ||
        refuse "the user etcd cannot write $backup. It needs this right, and the same id on all machines; here it has $(id -u etcd)."
fi

for file in peer-key.pem server-key.pem root-password backup.*; do
    [ ! -e "$file" ] || [ -e "$to/$file" ] || copy etcd 600 "$file"
done
for file in ca.pem peer-ca.pem server.pem peer.pem members; do copy root 644 $file; done

if has_settings $to/stanchion.conf; then
    cmp -s stanchion.conf $to/stanchion.conf || echo "$to/stanchion.conf stays as it is; change settings there."
    echo "$name has its certificates and the list of members."
else
    copy root 644 stanchion.conf
    systemctl --quiet enable stanchion
    # The service is ready only when the other members run.
    systemctl --no-block restart stanchion
    echo "$name is starting. Its log: journalctl -u stanchion"
fi
