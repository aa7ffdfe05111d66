"""Tests the election against `stanchion demo-cluster --json`.

STANCHION=../target/debug/stanchion python tests/test_election.py
"""

import json
import os
import runpy
import subprocess
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

election = runpy.run_path(str(Path(__file__).parent.parent / "election" / "main.py"))


class Cluster(subprocess.Popen):
    """Three members. They end with the input of their process, which `with` closes."""

    def __init__(self):
        command = [os.environ.get("STANCHION", "stanchion"), "demo-cluster", "--json"]
        super().__init__(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.endpoints = json.loads(self.stdout.readline())["endpoints"]

    def send(self, command, **fields):
        print(json.dumps({"command": command, **fields}), file=self.stdin, flush=True)
        answer = json.loads(self.stdout.readline())
        assert "error" not in answer, answer["error"]
        return answer


class Election(unittest.TestCase):
    def setUp(self):
        self.threads = self.enterContext(ThreadPoolExecutor())
        self.cluster = self.enterContext(Cluster())
        os.environ["ETCDCTL_ENDPOINTS"] = ",".join(self.cluster.endpoints)

    def start_leader(self):
        """Returns a candidate when it works as the leader."""
        leader = self.threads.submit(election["lead"], "a")
        while not election["connect"]().get("work"):
            self.assertFalse(leader.done() and leader.exception())
            time.sleep(0.01)
        return leader

    def test_a_leader_without_its_lease_stops_writing(self):
        self.cluster.send("move-leader", member=1)
        self.cluster.send("kill", member=0)
        leader = self.start_leader()
        self.cluster.send("end-lease-of", prefix="election/")
        last = election["connect"]().get("work")
        self.assertEqual(str(leader.exception()), "not the leader of the election")
        self.assertEqual(election["connect"]().get("work"), last)

    def test_a_leader_without_an_answer_campaigns_again(self):
        leader = self.start_leader()
        self.cluster.send("drop-next-answer")
        # The program repeats `lead` after these errors.
        self.assertIsInstance(leader.exception(), election["ERRORS"])


if __name__ == "__main__":
    unittest.main()
