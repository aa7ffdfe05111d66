# Steps of docs/backup.md that the reader does not type.

#@ Save
stanchion --data-dir data
stanchion ctl put greeting hello

#@ Back up continuously
systemctl stop stanchion

#@ Know that the backup works
stanchion ctl put greeting 'good morning'
until stanchion util backup verify --from archive --restore; do sleep 1; done

#@ end
stanchion util backup list --from archive | grep first
