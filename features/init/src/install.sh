#!/bin/sh
# Makes this machine the member of this folder, which `stanchion init` has written. Needs root and the package stanchion.
# A later run updates the certificates and the list of members without a restart. It keeps keys, passwords and settings,
# but adds those of `stanchion init backup`. It also keeps the certificates that the administrator has changed on this machine.
# It refuses certificates that are not valid now, and a list that lacks a member which `stanchion init` has not removed.
# With --leave, it updates only the list, and only if the machine is still this member.
set -eu
cd "$(dirname "$0")"
to=/etc/stanchion
units=/etc/systemd/system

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
# Prints the files with settings of an earlier use of this machine. They would apply to the new member, or be replaced.
former_settings() {
    ! has_settings $to/stanchion.conf || echo $to/stanchion.conf
    [ ! -e $to/replaced-etcd.conf ] || echo $to/replaced-etcd.conf
    for unit in $units/stanchion.service $units/etcd.service; do
        [ -L $unit ] || [ ! -e $unit ] || echo $unit
        grep -lsE '^[[:space:]]*(Environment=.*(ETCD_|DAEMON_ARGS=)|EnvironmentFile=|ExecStart=|AssertPathExists=!)' $unit.d/*.conf || true
    done
}
# Prints the members of this machine's list that the folder has neither as members nor as removed ones.
unknown_members() {
    grep -sv '^[[:space:]]*#' $to/members | tr ', \t\r' '\n' | grep -vxF -e "$(sed 's/^# removed: //' members)" -e '' || true
}
decoded() { sed '/^-----BEGIN/,/^-----END/!d; /^-----/d' "$1" | base64 -di; }
authority_in() { decoded "$1" | LC_ALL=C grep -aoE 'Stanchion [a-z]+ CA [0-9a-f]{8}' | head -n 1; }
# is_changed_here FILE: this machine's file is for another key, from another authority, or has further certificates.
is_changed_here() {
    key=${1%.pem}-key.pem
    { [ -e "$key" ] && ! cmp -s "$key" "$to/$key"; } || [ "$(authority_in "$1")" != "$(authority_in "$to/$1")" ] ||
        [ "$(grep -c '^-----BEGIN' "$to/$1")" -gt "$(grep -c '^-----BEGIN' "$1")" ]
}
# check_period FILE: the first two times in a certificate are its beginning and its end. The machine may lack openssl.
check_period() {
    set -- "$1" $(decoded "$1" | LC_ALL=C grep -aoE '[0-9]{12,14}Z' | sed -E 's/Z//; s/^[5-9].{11}$/19&/; s/^.{12}$/20&/')
    [ $# -ge 3 ] || refuse "$1 of $name is no certificate."
    now=$(date -u +%Y%m%d%H%M%S)
    [ "$now" -ge "$2" ] || refuse "$1 of $name is not valid yet. Correct the clock of this machine, or that of yours and run: stanchion init renew"
    [ "$now" -le "$3" ] || refuse "$1 of $name has expired. Check the clocks of this machine and of yours, and run: stanchion init renew"
}

name=$(setting NAME)
[ "$(id -u)" = 0 ] || refuse "run this script as root, for example with sudo"
if [ "${1:-}" = --leave ]; then
    cmp -s peer-key.pem $to/peer-key.pem || exit 0
    copy root 644 members
    echo "$name has the list of members, and leaves."
    exit
fi
{ systemctl cat stanchion && id etcd; } >/dev/null 2>&1 || refuse "install the package stanchion first"
if [ -e $to/peer-key.pem ]; then
    cmp -s peer-key.pem $to/peer-key.pem ||
        refuse "this machine has the key of another member or cluster than $name: $to/peer-key.pem. Use the folder of that member."
    [ -z "$(unknown_members)" ] ||
        refuse "the folder of $name is outdated, and would remove" $(unknown_members) "from the cluster. Use the newest copy of your" \
            "directory. If that is lost, copy $to of each such member and the script install into a folder with its name, add it to" \
            "admin/members, and run: stanchion init renew"
elif [ -n "$(former_settings)" ]; then
    refuse "this machine has other settings, and would stop serving their data. If it may, add those that the cluster needs, such as" \
        "the quota, to stanchion.conf in the folder of each member. Then move these files away:" $(former_settings)
else
    for file in *-key.pem root-password backup.*; do
        [ ! -e "$to/$file" ] || cmp -s "$file" "$to/$file" || refuse "$to/$file has another secret. Move it away."
    done
fi
for file in ca.pem peer-ca.pem server.pem peer.pem; do check_period $file; done

backup=$(setting BACKUP_TO)
# A machine with the key has had a backup, so its settings are the administrator's choice.
if has_settings $to/stanchion.conf && { [ -e $to/backup.keys ] || grep -q '^[[:space:]]*ETCD_BACKUP_TO' $to/stanchion.conf; }; then
    backup=
fi
if [ "${backup#/}" != "$backup" ]; then
    [ -d "$backup" ] || refuse "$backup is missing. Mount the directory for the backup on each machine."
    # An empty directory of root is a new one. A file server may refuse the change.
    find "$backup/" -maxdepth 0 -empty -user root -exec chown etcd {} + || true
    runuser -u etcd -- test -w "$backup" ||
        refuse "the user etcd cannot write $backup. It needs this right, and the same id on all machines; here it has $(id -u etcd)."
fi

changed=
for file in ca.pem peer-ca.pem server.pem peer.pem; do
    # A damaged file has no certificate, and is replaced.
    if [ -e $to/peer-key.pem ] && grep -qs '^-----END' $to/$file && is_changed_here $file; then changed="$changed $file"; fi
done
[ -d $to ] || mkdir -m 755 $to
for file in peer-key.pem server-key.pem root-password backup.*; do
    [ ! -e "$file" ] || [ -e "$to/$file" ] || copy etcd 600 "$file"
done
for file in backup.*; do
    [ ! -e "$file" ] || cmp -s "$file" "$to/$file" ||
        echo "$to/$file differs from the folder of $name, and stays. Copy it to all folders, or new machines get another secret."
done
for file in ca.pem peer-ca.pem server.pem peer.pem members; do
    case "$changed " in
        *" $file "*) echo "$to/$file has another key or authority than the folder of $name, and stays. Renew it on the machine." ;;
        *) copy root 644 $file ;;
    esac
done

if has_settings $to/stanchion.conf && [ -n "$backup" ]; then
    { echo && grep -E '^ETCD_BACKUP_(TO|KEY_FILE|CREDENTIALS_FILE)=' stanchion.conf; } >>$to/stanchion.conf
    echo "$name has the settings of the backup. They apply after: systemctl restart stanchion"
elif has_settings $to/stanchion.conf; then
    cmp -s stanchion.conf $to/stanchion.conf || echo "$to/stanchion.conf stays as it is; change settings there."
    echo "$name has its certificates and the list of members."
else
    data=$(setting DATA_DIR)
    [ ! -d "$data/member" ] || echo "$name continues with the keys, users and passwords in $data. For a new cluster, stop it and move that away."
    copy root 644 stanchion.conf
    systemctl --quiet enable stanchion
    # The service is ready only when the other members run.
    systemctl --no-block restart stanchion
    echo "$name is starting. Its log: journalctl -u stanchion"
fi
