#!/bin/sh
# Makes this machine the member of this folder, which `stanchion init` has written. Needs root and the package stanchion.
#   install [--leave] [--mark=TEXT | --find=TEXT] [NAME=HOST]... [FILE]...
# A later run renews the certificates and updates the list of members, without a restart. It keeps keys, passwords and settings,
# but adds those of `stanchion init backup`. The folder may be outdated, so other changes need an argument:
#   NAME=HOST    this member may be removed from the list
#   FILE         this certificate may get other names or authorities
#   --await N    only waits for up to N seconds until the member has started
#   --mark=TEXT  leaves this mark in the directory of a backup that the machine begins
#   --find=TEXT  begins no backup in a directory without this mark
#   --compare    only applies the following --mark or --find to the present backup. Ends with 3 if there is none in a directory
#   --leave      updates only the list, on a machine whose member is removed
set -eu
cd "$(dirname "$0")"
to=/etc/stanchion
units=/etc/systemd/system
permitted=$(printf '%s\n' "$@")
mark=$(echo "$permitted" | grep -E '^--(mark|find)=') || true

refuse() {
    echo "install: $*" >&2
    exit 1
}
# setting NAME: prints the value as systemd reads it, without quotes and outer blanks.
setting() { sed -n "s/[[:space:]]*\$//; s/^[[:space:]]*ETCD_$1[[:space:]]*=[[:space:]]*//p" stanchion.conf | tail -n 1 | tr -d "\"'"; }
has_settings() { grep -qs '^[[:space:]]*[A-Za-z_]' "$@"; }
# copy OWNER MODE FILE: a running member never reads a partial file.
copy() {
    install -o "$1" -m "$2" "$3" "$to/.$3.$$"
    sync "$to/.$3.$$"
    mv "$to/.$3.$$" "$to/$3"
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
# entries LIST: prints its members as NAME=HOST.
entries() {
    cat "$1" 2>/dev/null | LC_ALL=C tr -d '\000\200-\377[]' | grep -v '^[[:space:]]*#' | tr ', \t\r' '\n' |
        sed -n 's|:[0-9]*$||; s|=https*://|=|p'
}
check_removals() {
    removed=$(entries $to/members | grep -vxF -e "$(entries members)" -e "$permitted") || return 0
    refuse "this folder would remove" $removed "from the cluster. If your directory is an old copy, use the newest one. If that is lost," \
        "copy $to of each such member into a folder with its name, add it to admin/members, and run: stanchion init renew." \
        "Only if you want this removal, run deploy with:$(printf ' --remove %s' $removed)"
}
decoded() { sed '/^-----BEGIN/,/^-----END/!d; /^-----/d' "$1" | base64 -di; }
# content FILE: prints for each certificate the bytes between its period and its signature, which a renewal keeps:
# subject, key, host names and the id of the authority.
content() {
    awk '/^-----BEGIN/ { text = ""; next } /^-----END/ { print text } { text = text $0 }' "$1" | while read -r text; do
        echo $(echo "$text" | base64 -di | od -An -v -tx1)
    done | sed -E 's/.* (17 0d|18 0f)( 3[0-9]){12,14} 5a//; s/ 06 08 2a 86 48 ce 3d 04 03 02 03 .*//' | sort -u
}
is_renewal() { cmp -s "$1" "$to/$1" || [ "$(content "$1")" = "$(content "$to/$1")" ]; }
# check_period FILE: the first two times in a certificate are its beginning and its end. The machine may lack openssl.
check_period() {
    set -- "$1" $(decoded "$1" | LC_ALL=C grep -aoE '[0-9]{12,14}Z' | sed -E 's/Z//; s/^[5-9].{11}$/19&/; s/^.{12}$/20&/')
    [ $# -ge 3 ] || refuse "$1 of $name is no certificate."
    now=$(date -u +%Y%m%d%H%M%S)
    [ "$now" -ge "$2" ] || refuse "$1 of $name is not valid yet. Correct the clock of this machine, or that of yours and run: stanchion init renew"
    [ "$now" -le "$3" ] || refuse "$1 of $name has expired. Check the clocks of this machine and of yours, and run: stanchion init renew"
}
host_in() { setting "$1" | sed -E 's|,.*||; s|^https?://||; s|:[0-9]+$||' | tr -d '[]'; }
# A member needs the address on which it listens. If it listens on all, it needs one of its host name.
check_address() {
    needed=$(host_in LISTEN_PEER_URLS) advertised=$(host_in INITIAL_ADVERTISE_PEER_URLS) hint=
    addresses=$needed
    case $needed in 0.0.0.0 | ::)
        # An advertised address may be that of a router.
        case $advertised in *:*) return ;; *[!0-9.]*) ;; *) return ;; esac
        needed="of $advertised" addresses=$(getent ahosts "$advertised" | cut -d ' ' -f 1)
        hint=" If this is $advertised behind NAT, give that name an own address in /etc/hosts."
    esac
    ! echo "$addresses" | grep -qE '^(127\.|::1$)' || return 0
    own=$(hostname -I) || refuse "install the program hostname, which lists the addresses of this machine."
    printf '%s\n' $own | grep -qxF "$addresses" ||
        refuse "$name needs the address $needed, and this machine has:" $own". Use the folder of this machine.$hint"
}
# in_archive COMMAND: runs a command with the file of the mark, and its text. A mount may hang.
in_archive() { runuser -u etcd -- timeout 20 sh -c "$1" "$backup/.deploy" "${mark#*=}"; }
# The first machine of a `deploy` leaves a mark in the archive, and the others look for it.
compare_archive() {
    case $mark in
        --mark=*) in_archive 'echo "$1" >"$0"' || refuse "$name cannot write $backup. Check its mount." ;;
        --find=*) in_archive 'grep -qsxF "$1" "$0"' ||
            refuse "$backup of $name is another directory than on the first machine. Check the mounts of both." ;;
    esac
}

[ "$(id -u)" = 0 ] || refuse "run this script as root, for example with sudo"
if [ "${1:-}" = --compare ]; then
    [ -e $to/peer-key.pem ] && has_settings $to/stanchion.conf || exit 3
    name=$(cd $to && setting NAME) backup=$(cd $to && setting BACKUP_TO)
    [ "${backup#/}" != "$backup" ] || exit 3
    compare_archive
    exit
fi
if [ "${1:-}" = --await ]; then
    left=$2
    until [ "$(systemctl is-active stanchion)" = active ]; do
        [ $((left -= 1)) -ge 0 ] || exit 1
        sleep 1
    done
    exit
fi
if [ "${1:-}" = --leave ]; then
    [ -e $to/peer-ca.pem ] && is_renewal peer-ca.pem || refuse "this machine does not have the peer-ca.pem of this cluster."
    check_removals
    copy root 644 members
    echo "$(cd $to && setting NAME) has the list of members."
    exit
fi
name=$(setting NAME)
[ -n "$name" ] || refuse "stanchion.conf of this folder has no ETCD_NAME. Save it as UTF-8, with the settings of stanchion init."
{ systemctl cat stanchion && id etcd; } >/dev/null 2>&1 || refuse "install the package stanchion first"
if [ -e $to/peer-key.pem ]; then
    cmp -s peer-key.pem $to/peer-key.pem ||
        refuse "this machine has the key of another member or cluster than $name: $to/peer-key.pem. Use the folder of that member."
    check_removals
elif [ -n "$(former_settings)" ]; then
    refuse "this machine has other settings, and would stop serving their data. If it may, add those that the cluster needs, such as" \
        "the quota, to stanchion.conf in the folder of each member. Then move these files away:" $(former_settings)
else
    check_address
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
    case $mark in --find=*) compare_archive ;; esac
    # An empty directory of root is a new one. A file server may refuse the change. A directory that only awaits its mount must stay
    # closed, or the member would begin a second archive there.
    if mountpoint -q "$backup"; then
        find "$backup/" -maxdepth 0 -empty -user root -exec chown etcd {} + || true
    fi
    runuser -u etcd -- test -w "$backup" ||
        refuse "the user etcd cannot write $backup. Check that it is mounted. Then give etcd this right, and the same id on all" \
            "machines; here it has $(id -u etcd)."
    case $mark in --mark=*) compare_archive ;; esac
fi

# Until the settings are installed, no member uses the certificates of this machine.
is_in_use() { has_settings $to/stanchion.conf && grep -qs '^-----END' "$to/$1"; }
[ -d $to ] || mkdir -m 755 $to
for file in peer-key.pem server-key.pem root-password backup.*; do
    [ ! -e "$file" ] || [ -e "$to/$file" ] || copy etcd 600 "$file"
done
for file in backup.*; do
    [ ! -e "$file" ] || cmp -s "$file" "$to/$file" ||
        echo "$to/$file differs from the folder of $name, and stays. Copy it to all folders, or new machines get another secret."
done
[ ! -e root-password ] || cmp -s root-password $to/root-password ||
    echo "$to/root-password differs from the folder of $name, and stays. To change the password, run: stanchion ctl user passwd root"
kept=
for file in ca.pem peer-ca.pem server.pem peer.pem; do
    key=${file%.pem}-key.pem
    if [ -e $key ] && ! cmp -s $key $to/$key; then
        echo "$to/$file of $name is NOT renewed: it has another key than the folder. Renew it on the machine."
        kept="$kept $file"
    elif is_in_use $file && ! is_renewal $file && ! echo "$permitted" | grep -qxF $file; then
        echo "$to/$file of $name is NOT renewed: it has other names or authorities than the folder." \
            "If those of the folder are right, run deploy with: --replace $file"
        kept="$kept $file"
    else
        copy root 644 $file
    fi
done
copy root 644 members

if has_settings $to/stanchion.conf && [ -n "$backup" ]; then
    { echo && grep -E '^[[:space:]]*ETCD_BACKUP_(TO|KEY_FILE|CREDENTIALS_FILE)[[:space:]]*=' stanchion.conf; } >>$to/stanchion.conf
    echo "$name has the settings of the backup. They apply after: systemctl restart stanchion"
elif has_settings $to/stanchion.conf; then
    cmp -s stanchion.conf $to/stanchion.conf || echo "$to/stanchion.conf stays as it is; change settings there."
    echo "$name has its certificates and the list of members."
    case $(systemctl is-active stanchion) in
        inactive | failed) echo "$name is stopped, and this script does not start it." ;;
    esac
else
    data=$(setting DATA_DIR)
    [ ! -d "$data/member" ] || echo "$name continues with the keys, users and passwords in $data. For a new cluster, stop it and move that away."
    copy root 644 stanchion.conf
    systemctl --quiet enable stanchion
    # The service is ready only when the other members run.
    systemctl --no-block restart stanchion
    echo "$name is starting. Its log: journalctl -u stanchion"
fi

[ -z "$kept" ] || refuse "$name has all files except:$kept"
