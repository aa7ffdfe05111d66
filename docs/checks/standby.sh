# Steps of docs/standby.md that the reader does not type.

#@ Start a standby
mkdir archive
stanchion --name old --data-dir old --backup-to archive
stanchion ctl put greeting hello
until stanchion util backup list --from archive -w json | grep '"last_revision":2'; do sleep 0.5; done

#@ Promote the standby
systemctl stop stanchion "--name old "

#@ end
# The steps after the promotion.
systemctl stop stanchion
mkdir second
stanchion standby --from archive --backup-to second --data-dir standby --listen-peer-urls http://127.0.0.1:5380 \
    --listen-client-urls http://127.0.0.1:5379 --advertise-client-urls http://127.0.0.1:5379
shows 'stanchion ctl --endpoints 127.0.0.1:5379 get greeting --rev 2 --print-value-only' hello
until stanchion util backup verify --from second; do sleep 0.5; done
