# Part of the script that runs after the removal of both package formats. It deletes the drop-ins that setup.sh has written.
for file in etcd.service.d/zz-hold-cluster-version.conf stanchion.service.d/refused.conf; do
    rm -f "/etc/systemd/system/$file"
    rmdir "/etc/systemd/system/${file%/*}" 2>/dev/null || true
done
