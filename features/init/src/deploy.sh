#!/bin/sh
# Copies each member's folder to its machine with ssh, runs the script `install` there as root, and deletes the copy.
#   deploy [-l LOGIN] [--remove NAME=HOST]... [--replace FILE]... [NAME...]      default: all members in admin/members
# It installs new machines, adds members and renews certificates. A new machine needs the settings of a present member.
#   --remove     permits the removal of this member, which admin/members no longer has
#   --replace    installs this certificate also if it has other names or authorities than that of the machine
# It checks that each member runs, and has the same directory for the backup.
# `stanchion init` rewrites this script.
set -eu
usage() {
    echo "deploy: $1; usage: deploy [-l LOGIN] [--remove NAME=HOST]... [--replace FILE]... [NAME...]" >&2
    exit 2
}
login= leaving= replaced= options=
while [ $# -gt 1 ]; do
    case $1:$2 in
        -l:*) login=$2@ ;;
        --remove:*[!A-Za-z0-9_.:=-]* | --remove:*=-*) usage "$2 is no member such as c=10.0.0.3" ;;
        --remove:?*=?*) leaving="$leaving $2" ;;
        --remove:*) usage "--remove needs a name and a host, such as c=10.0.0.3" ;;
        --replace:ca.pem | --replace:peer-ca.pem | --replace:server.pem | --replace:peer.pem) replaced="$replaced $2" ;;
        --replace:*) usage "--replace needs ca.pem, peer-ca.pem, server.pem or peer.pem" ;;
        *) break ;;
    esac
    options="$options $1 $2"
    shift 2
done
cd "$(dirname "$0")"
# Lines with a name and a host, as `stanchion init` reads them. An editor may have added a byte order mark.
entries() {
    LC_ALL=C tr -d '\000\200-\377[]' <"$1" | sed -n 's|^[[:space:]]*\([[:alnum:]._-]*\)=https://\(.*\):[0-9]*[[:space:]]*$|\1 \2|p' |
        awk '{ print $1, tolower($2) }'
}
members=$(entries admin/members)
host_of() { echo "$members" | awk -v "name=$1" '$1 "" == name { print $2 }'; }
[ $# -gt 0 ] || set -- $(echo "$members" | cut -d ' ' -f 1)
[ $# -gt 0 ] || usage "$PWD/admin/members names no member"
for member in $leaving; do
    [ "$(host_of "${member%%=*}")" != "${member#*=}" ] || {
        echo "deploy: first delete the line of ${member%%=*} in $PWD/admin/members, and run: stanchion init renew --dir '$PWD'" >&2
        exit 2
    }
done
for name in "$@"; do
    [ -n "$(host_of "$name")" ] && [ -d "$name" ] || usage "$name is no member with a folder"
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
# Like ssh, it ends with 255 if the machine does not answer.
send() {
    machine=$login$1 command=$2
    shift 2
    copy=$(tar -cf - "$@" | ssh -o ConnectTimeout=10 "$machine" 'copy=$(mktemp -d) && tar -xof - -C $copy && echo $copy' | tail -n 1)
    [ -n "$copy" ] || return 255
    ssh -q $terminal "$machine" "trap 'rm -r $copy' EXIT; \$([ \$(id -u) = 0 ] || echo sudo) sh $copy/$command"
}

# A removal needs the new list on a majority, which may include members that leave.
for member in $leaving; do
    send "${member#*=}" "install --leave$leaving" -C "$1" install members peer-ca.pem ||
        echo "deploy: $member has not got the new list. It leaves if a majority has it; see: stanchion ctl status" >&2
done

# settings_at HOST: prints the settings of the service, or nothing if no member is installed there. Fails if it cannot read them.
settings_at() {
    ssh -n -o ConnectTimeout=10 "$login$1" '[ -e /etc/stanchion ] || exit 0
        [ -x /etc/stanchion ] || exit 1
        [ -e /etc/stanchion/peer-key.pem ] || exit 0
        grep -hs "^ *Environment=" /etc/systemd/system/etcd.service.d/*.conf /etc/systemd/system/stanchion.service.d/*.conf |
            cut -d = -f 2- | xargs -n 1
        cat /etc/stanchion/stanchion.conf'
}
is_member() { printf '%s\n' "$1" | grep -q '^[[:space:]]*ETCD_LISTEN_PEER_URLS[[:space:]]*='; }
# Filters settings. It keeps the last value of each one that does not belong to a single member, without quotes.
shared() {
    awk '{ gsub(/^[ \t]+|["\047]|[ \t\r]+$/, ""); sub(/ *= */, "="); name = $0; sub(/=.*/, "", name) }
        /^(ETCD_[A-Z0-9_]+|DAEMON_ARGS)=/ && name !~ /_(NAME|URLS|DIR|STATE|PRIORITY|INSTANCE_ID|FORCE_NEW_CLUSTER)$/ { last[name] = $0 }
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
    for other in $(echo "$members" | cut -d ' ' -f 2) $leaving; do
        # A member that leaves counts only if no other one is installed.
        case $other in *=*) [ -z "$model" ] || break ;; esac
        other=${other#*=}
        [ "$other" != "$2" ] || continue
        case " $lost " in *" $other "*) silent=yes && continue ;; esac
        found=$(settings_at "$other") || { silent=yes lost="$lost $other" && continue; }
        is_member "$found" || continue
        theirs=$(printf '%s\n' "$found" | shared) model=$other
        [ "$own" != "$theirs" ] || return 0
    done
    if [ -z "$model" ]; then
        case $mark in --mark=*) archive=", and so is their archive" ;; *) archive= ;; esac
        [ -z "$silent" ] || echo "deploy: the settings of the other members are unknown$archive." \
            "$1 begins with $PWD/$1/stanchion.conf." >&2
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

# The present members compare their archives first, so that no machine begins a second one. One that is down cannot tell.
failed= lost= mark=--mark=$(date +%s)-$$
for name in $(echo "$members" | cut -d ' ' -f 1); do
    host=$(host_of "$name")
    send "$host" "install --compare $mark" -C "$1" install && mark=--find=${mark#*=} || case $? in
        3) ;;
        255) lost="$lost $host" ;;
        *) failed="$failed $name" ;;
    esac
done
[ -z "$failed" ] || mark=--find=${mark#*=}

for name in "$@"; do
    host=$(host_of "$name")
    fits "$name" "$host" && send "$host" "install $mark$leaving$replaced" -C "$name" . && mark=--find=${mark#*=} ||
        failed="$failed $name"
done
[ -z "$failed" ] || {
    set -- $(printf '%s\n' $failed | sort -u)
    echo "deploy: not complete: $*. Correct the cause above, and run: $0$options $*" >&2
    exit 1
}

# A member completes its start only with a majority, so this check follows all installations.
seconds=60 idle=
for name in "$@"; do
    send "$(host_of "$name")" "install --await $seconds" -C "$name" install || idle="$idle $name" seconds=0
done
[ -z "$idle" ] || {
    echo "deploy: all files are installed, but these members have not started:$idle. Their logs: journalctl -u stanchion" >&2
    exit 1
}
echo "These members run:" "$@"
