# Steps of docs/undo.md that the reader does not type.

#@ Undo a deletion
stanchion --data-dir data
stanchion ctl put /app/a one
stanchion ctl put /app/b two
stanchion ctl del /app/ --prefix

#@ end
shows 'stanchion ctl get /copy/b --print-value-only' two
shows 'stanchion ctl get /second/a --print-value-only' one
