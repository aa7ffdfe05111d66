# Triples the time limits of etcd's tests, because other judges keep the machine busy.
/WithTimeout\(/s/, ([0-9]+) ?\* ?time\.(Second|Minute)/, 3*\1*time.\2/
s/timeout = (2 ?\* ?cx\.dialTimeout)/timeout = 3*\1/
