# Steps of docs/clients.md that the reader does not type.

#@ Find the heavy client
stanchion --data-dir data
stanchion ctl put /jobs/nightly done

#@ end
systemctl stop stanchion
stanchion --data-dir data --limits-file limits.yaml
stanchion ctl put /tenants/a/key value
stanchion ctl top --once | grep 'prefix /tenants/a/'
