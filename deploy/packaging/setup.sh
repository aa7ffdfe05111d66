# Part of the script that runs before both package formats are unpacked. `installs` is empty for an upgrade. `etcd_settings` is
# the file with the settings of this distribution's etcd. rpm expands its macros in this text.
if ! getent passwd etcd >/dev/null; then
    useradd --system --user-group --home-dir /var/lib/etcd --no-create-home --shell /usr/sbin/nologin etcd
fi
# Debian's etcd-server needs it to belong to the user, if it returns.
[ -e /var/lib/etcd ] || install -d -o etcd -g etcd -m 700 /var/lib/etcd

units=/etc/systemd/system
inherited=/etc/stanchion/replaced-etcd.conf
refusal=$units/stanchion.service.d/refused.conf
selects_data='^[^#]*(ETCD_(DATA_DIR|WAL_DIR|CONFIG_FILE)=|-(data-dir|wal-dir|config-file))'

# refuse LINE...: prevents each start of the service, because it would not have the data of etcd.
refuse() {
    mkdir -p "${refusal%/*}"
    {
        printf '# %s\n' "The service stanchion does not start:" "$@" "Then run: rm $refusal; systemctl daemon-reload; systemctl start etcd"
        printf '[Unit]\nAssertPathExists=!%s\n' "$refusal"
    } >"$refusal"
}

# files_with_other_data FILE...: prints those that select other data than the settings of etcd.
files_with_other_data() {
    for file in "$@"; do
        grep -sE "$selects_data" "$file" | while IFS= read -r line; do
            grep -qsxFe "$line" "$etcd_settings" || echo "$file"
        done
    done | uniq
}

# Prints the directories NAME.etcd that no setting selects. An etcd without a data directory makes one in its working directory.
unselected_data() {
    [ ! -e /var/lib/etcd/default/member ] || return 0
    grep -qsE "$selects_data" "$etcd_settings" "$units"/etcd.service.d/*.conf && return 0
    for member in /var/lib/etcd/*.etcd/member; do
        [ ! -d "$member" ] || dirname "$member"
    done
}

# The service is also etcd.service, so the drop-ins of etcd apply to it.
take_over() {
    mkdir -p /etc/stanchion "$units/etcd.service.d"
    # The name sorts after those of other drop-ins, which may reset the environment.
    cat >"$units/etcd.service.d/zz-hold-cluster-version.conf" <<HOLD
# Keeps the way back to etcd open. Delete this file to raise the cluster to the newest version.
[Service]
Environment=ETCD_HOLD_CLUSTER_VERSION=true
HOLD
    earlier=$inherited
    if [ -e "$etcd_settings" ] && [ -f "$inherited" ] && [ ! -L "$inherited" ]; then
        earlier=$inherited.old
        mv "$inherited" "$earlier"
    fi
    others=$(files_with_other_data "$earlier" /etc/stanchion/stanchion.conf "$units"/stanchion.service.d/*.conf)
    unselected=$(unselected_data)
    renamed=$(grep -lsE '^[^#]*[%][nNp]' "$units"/etcd.service.d/*.conf || true)
    if [ -e "$units/etcd.service" ] && [ "$(basename "$(readlink -f "$units/etcd.service")")" != stanchion.service ]; then
        refuse "$units/etcd.service stays in charge. It runs Stanchion if its ExecStart is /usr/bin/etcd." \
            "To change that, move its settings to /etc/stanchion/stanchion.conf, stop it and delete it."
    elif [ -n "$others" ]; then
        refuse "settings of an earlier installation select other data than those of etcd." \
            "Correct or remove the data directory, log directory or config file in:" $others
    elif [ -n "$unselected" ]; then
        refuse "the settings of etcd name no data directory, and /var/lib/etcd/default is empty." \
            "Set ETCD_DATA_DIR in /etc/stanchion/stanchion.conf. There is data in:" $unselected
    elif [ -n "$renamed" ]; then
        refuse "%n, %N and %p would stand for stanchion instead of etcd. Write the name out in:" $renamed
    fi
    [ -e "$etcd_settings" ] || return 0
    case $etcd_settings in
        # dpkg keeps the file, so it stays in effect for both programs.
        /etc/default/*) ln -sf "$etcd_settings" "$inherited" ;;
        # rpm renames or deletes it. It may contain a password.
        *) install -m 600 "$etcd_settings" "$inherited" ;;
    esac
}

if [ -n "$installs" ] && ls -d "$etcd_settings" /etc/init.d/etcd "$units"/etcd.service* 2>/dev/null | grep -q .; then
    take_over
fi
