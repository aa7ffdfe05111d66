# Steps of docs/monitoring.md that the reader does not type.

#@ Without Prometheus
stanchion --data-dir data
stanchion ctl put greeting hello
