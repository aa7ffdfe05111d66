#!/bin/sh
# Copies each member's folder to its machine with ssh, runs the script `install` there as root, and deletes the copy.
#   deploy [-l LOGIN] [NAME...]      default: all members in admin/members
# Before that, each member that leaves gets the new list. A new machine is installed only with the settings of a present member.
set -eu
login=
if [ "${1:-}" = -l ] && [ $# -gt 1 ]; then
    login=$2@
    shift 2
fi
cd "$(dirname "$0")"
# Lines with a name and a host.
entries() { sed -n 's|^[[:space:]]*\([^#].*\)=https://\[\{0,1\}\([^]]*\)]\{0,1\}:[0-9]*[[:space:]]*$|\1 \2|p' "$1"; }
members=$(entries admin/members)
# host_of NAME [LIST]
host_of() { entries "${2:-admin/members}" | awk -v "name=$1" '$1 == name { print $2 }'; }
[ $# -gt 0 ] || set -- $(echo "$members" | cut -d ' ' -f 1)
for name in "$@"; do
    [ -n "$(host_of "$name")" ] && [ -d "$name" ] || {
        echo "deploy: $name is no member with a folder; usage: deploy [-l LOGIN] [NAME...]" >&2
        exit 2
    }
    [ "$(entries "$name/members" | sort)" = "$(echo "$members" | sort)" ] || {
        echo "deploy: admin/members has changed. First run: stanchion init renew --dir '$PWD'" >&2
        exit 2
    }
    # A new machine must not begin with a former secret.
    for file in backup.keys backup.credentials; do
        [ ! -e "$name/$file" ] || [ ! -e "admin/$file" ] || cmp -s "admin/$file" "$name/$file" || {
            echo "deploy: $PWD/$name/$file differs from admin/$file. Copy the one that the members use over the other." >&2
            exit 2
        }
    done
done
# sudo asks for a password only on a terminal.
if [ -t 0 ]; then terminal=-t; else terminal=-T; fi

# send HOST COMMAND ARGUMENT...: copies the files that tar selects with these arguments, and runs one of them as root.
send() {
    machine=$login$1 command=$2
    shift 2
    copy=$(tar -cf - "$@" | ssh "$machine" 'copy=$(mktemp -d) && tar -xof - -C $copy && echo $copy' | tail -n 1)
    [ -n "$copy" ] &&
        ssh -q $terminal "$machine" "trap 'rm -r $copy' EXIT; \$([ \$(id -u) = 0 ] || echo sudo) sh $copy/$command"
}

# remember NAME HOST: keeps what `install --leave` needs, because the folder of a member may be replaced or deleted.
remember() {
    mkdir -p "admin/machines/$2"
    (umask 077 && cp "$1/install" "$1/stanchion.conf" "$1/peer-key.pem" "$1/members" "admin/machines/$2")
}
# has_host LIST HOST
has_host() { entries "$1" | cut -d ' ' -f 2 | grep -qxF "$2"; }
# serves FOLDER
serves() {
    ETCDCTL_ENDPOINTS=$(sed -n 's/^ETCD_ADVERTISE_CLIENT_URLS=//p' "$1/stanchion.conf") ETCDCTL_CACERT=admin/ca.pem \
        ETCDCTL_CERT=admin/root.pem ETCDCTL_KEY=admin/root-key.pem stanchion ctl endpoint status >/dev/null 2>&1
}

# Another copy of this directory may have installed a member that leaves.
for list in */members; do
    name=${list%/members}
    host=$(host_of "$name" "$list")
    [ -n "$host" ] && [ -z "$(host_of "$name")" ] || continue
    has_host admin/members "$host" || remember "$name" "$host"
    cp admin/members "$list"
done

# A removal needs the new list on a majority. New members that no old one calls would found a second, empty cluster.
missed=
for folder in admin/machines/*; do
    host=${folder##*/}
    [ -d "$folder" ] && ! has_host admin/members "$host" && ! cmp -s admin/members "$folder/members" || continue
    # The list has changed again. The member needs it only if it has not left yet.
    if ! has_host "$folder/members" "$host" && ! serves "$folder"; then
        rm -r "$folder"
        continue
    fi
    send "$host" 'install --leave' -C "$PWD/$folder" install stanchion.conf peer-key.pem -C "$PWD/admin" members || {
        echo "deploy: $host leaves, but has not got the new list. If this machine is lost, delete $PWD/$folder. Then run this again." >&2
        missed=yes
        continue
    }
    cp admin/members "$folder"
done
[ -z "$missed" ] || exit 1

# settings_at HOST: prints the settings of the service, or nothing if no member is installed there.
settings_at() {
    ssh -n -o ConnectTimeout=10 "$login$1" '[ -e /etc/stanchion/peer-key.pem ] || exit 0
        systemctl show --value -p Environment stanchion | xargs -n 1
        cat /etc/stanchion/stanchion.conf'
}
is_member() { printf '%s\n' "$1" | grep -q '^ETCD_LISTEN_PEER_URLS='; }
# Filters settings. It keeps the last value of each one that does not belong to a single member.
shared() {
    awk '{ gsub(/^[ \t]+|[ \t\r]+$/, ""); name = $0; sub(/ *=.*/, "", name) }
        /^(ETCD_[A-Z0-9_]+|DAEMON_ARGS) *=/ && name !~ /_(NAME|URLS|DIR|STATE|PRIORITY|INSTANCE_ID|FORCE_NEW_CLUSTER)$/ { last[name] = $0 }
        END { for (name in last) if (last[name] !~ /=$/) print last[name] }' | sort
}
# lacking LINES OTHERS: prints those lines that are not among the others.
lacking() { printf '%s\n' "$1" | grep -vxF -e "$2" -e '' | sed 's/^/    /' | grep . || echo '    nothing'; }

# fits NAME HOST: fails if the machine is new, and its folder has the settings of no member. The administrator changes them on the
# machines, and one member with a former quota stops the writes of all.
fits() {
    # Only ssh itself fails with 255.
    found=$(settings_at "$2") || { [ $? != 255 ]; return; }
    ! is_member "$found" || return 0
    own=$(shared <"$1/stanchion.conf") model= silent=
    # Machines that are not listed may have left long ago, so they count only if no other has a member.
    hosts=$(echo "$members" | cut -d ' ' -f 2)
    for other in $hosts $(ls admin/machines 2>/dev/null | grep -vxF "$hosts"); do
        [ "$other" != "$2" ] || continue
        [ -z "$model" ] || has_host admin/members "$other" || break
        case " $lost " in *" $other "*) silent=yes && continue ;; esac
        found=$(settings_at "$other") || { silent=yes lost="$lost $other" && continue; }
        is_member "$found" || continue
        theirs=$(printf '%s\n' "$found" | shared) model=$other
        [ "$own" != "$theirs" ] || return 0
    done
    if [ -z "$model" ]; then
        [ -z "$silent" ] || echo "deploy: the settings of the other members are unknown. $1 begins with $PWD/$1/stanchion.conf." >&2
        return 0
    fi
    cat >&2 <<MESSAGE
deploy: $1 would begin with other settings than the members.
  Only $model has:
$(lacking "$theirs" "$own")
  Only $1 has:
$(lacking "$own" "$theirs")
  Correct $PWD/$1/stanchion.conf, and $PWD/admin/common.conf for further members.
MESSAGE
    return 1
}

failed= lost=
for name in "$@"; do
    host=$(host_of "$name")
    if fits "$name" "$host" && send "$host" install -C "$name" .; then remember "$name" "$host"; else failed="$failed $name"; fi
done
[ -z "$failed" ] || {
    echo "deploy: not installed:$failed. Correct the cause above, and run: $0${login:+ -l ${login%@}}$failed" >&2
    exit 1
}
