# Part of the installation scripts of both package formats. `first` is set on the first installation.
if ! getent passwd etcd >/dev/null; then
    useradd --system --user-group --home-dir /var/lib/etcd --no-create-home --shell /usr/sbin/nologin etcd
fi
# Debian's etcd-server needs it to belong to the user, if it returns.
[ -e /var/lib/etcd ] || install -d -o etcd -g etcd -m 700 /var/lib/etcd
for file in /etc/default/etcd /etc/etcd/etcd.conf; do
    if [ -n "$first" ] && [ -e "$file" ]; then
        # It may contain a password.
        (
            umask 077
            exec >/etc/stanchion/replaced-etcd.conf
            echo "# Copied from $file when stanchion replaced etcd. /etc/stanchion/stanchion.conf has priority."
            cat "$file"
            echo
            echo "# Keeps the way back to etcd open. Remove this line to raise the cluster to the newest version."
            echo "ETCD_HOLD_CLUSTER_VERSION=true"
        )
    fi
done
