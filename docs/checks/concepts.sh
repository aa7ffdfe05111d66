# Steps of docs/concepts.md that the reader does not type.

#@ Revisions
stanchion --data-dir data
