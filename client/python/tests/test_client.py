"""Tests against the federation in TIDEWATER_SERVER, which the system tests start."""

import http.client
import http.server
import os
import tempfile
import threading
import unittest
import uuid
from pathlib import Path

import tidewater as tw

MARK = dict([os.environ["MARKED"].split("=")])
SERVERS = os.environ["TIDEWATER_SERVER"]


class LosesFirstResponse(http.server.BaseHTTPRequestHandler):
    """A proxy that passes each POST on, but closes the connection instead of the first response."""

    def do_POST(self):
        upstream = http.client.HTTPConnection(SERVERS.split(",")[0].removeprefix("http://"))
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        upstream.request(self.command, self.path, body, dict(self.headers))
        response = upstream.getresponse()
        content = response.read()
        upstream.close()
        self.server.requests += 1
        if self.server.requests > 1:
            self.send_response(response.status)
            self.end_headers()
            self.wfile.write(content)

    do_GET = do_POST

    def log_message(self, *arguments):
        pass


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.client = tw.Client(namespace=f"n{uuid.uuid4().hex[:8]}")

    def submit(self, spec, **options):
        return self.client.submit(spec, env=MARK, **options)

    def test_local_code_runs(self):
        with tempfile.TemporaryDirectory() as folder:
            deep = Path(folder, "d" * 120, "größe")
            deep.parent.mkdir()
            deep.write_bytes(os.urandom(5_000_001))
            Path(folder, "link").symlink_to(deep.relative_to(folder))
            Path(folder, ".env").touch()
            Path(folder, "run").write_text("#!/bin/sh\nwc -c <link; test ! -e .env")
            Path(folder, "run").chmod(0o700)
            job = self.submit(tw.batch(["./run"], count=2), code=folder)
        self.assertEqual(sorted(job.logs(follow=True)), ["workers-0 | 5000001", "workers-1 | 5000001"])
        self.assertEqual(list(job.wait().logs(worker=1, tail=1)), ["5000001"])

    def test_followed_tail_has_the_last_lines_of_each_member(self):
        job = self.submit(tw.batch("seq 5", count=2)).wait()
        self.assertEqual(sorted(job.logs(follow=True, tail=1)), ["workers-0 | 5", "workers-1 | 5"])

    def test_array_runs_before_its_dependent(self):
        sweep = self.submit(tw.batch("echo task $TIDEWATER_ARRAY_INDEX"), array=range(2, 7, 2), parallelism=2)
        self.submit(tw.batch("true"), after=[sweep]).wait()
        self.assertEqual(sweep.refresh().status["tasks"]["succeeded"], 3)
        self.assertEqual(list(sweep.task(4).logs()), ["task 4"])

    def test_failure_is_raised_after_all_attempts(self):
        job = self.submit({**tw.batch("echo try; exit 3"), "retries": {"limit": 1, "backoff": "1s"}})
        self.assertEqual(list(job.logs(follow=True)), ["try", "try"])
        self.assertRaisesRegex(tw.WorkloadFailed, "exit code 3", job.wait)
        self.assertEqual(job.wait(check=False).phase, "Failed")

    def test_queued_workload_is_explained_and_cancelled(self):
        job = self.submit(tw.batch("true", count=999, gpus=8), name="large", labels={"size": "large"})
        self.assertRaises(TimeoutError, job.wait, 0.2)
        self.assertIn("queued", job.why().text.lower())
        self.assertEqual([one.name for one in self.client.workloads({"size": "large"})], ["large"])
        self.assertEqual(job.cancel().wait(check=False).phase, "Cancelled")
        job.delete()
        successor = self.submit({**tw.batch("true"), "hold": True}, name="large")
        self.assertRaises(tw.NotFound, job.cancel)
        self.assertEqual(successor.refresh().phase, "Queued")

    def test_lost_response_submits_nothing_twice(self):
        for count, name in enumerate(["generated-", "named"], 1):
            with http.server.HTTPServer(("127.0.0.1", 0), LosesFirstResponse) as proxy:
                proxy.requests = 0
                threading.Thread(target=proxy.serve_forever).start()
                try:
                    client = tw.Client(f"http://127.0.0.1:{proxy.server_port}", namespace=self.client.namespace)
                    client.submit({**tw.batch("true"), "hold": True}, name=name)
                finally:
                    proxy.shutdown()
            self.assertGreater(proxy.requests, 1)
            self.assertEqual(len(self.client.workloads()), count)

    def test_bad_input_names_its_field(self):
        self.assertRaisesRegex(tw.Refused, "memory", self.submit, tw.batch("true", memory="much"))
        self.assertRaises(tw.CodeError, self.submit, tw.batch("true"), code="/no/such/folder")
        self.assertRaises(tw.NotFound, self.client.get, "nobody")

    def test_notebooks_show_text_as_text(self):
        job = self.submit(tw.batch("echo '<script>'; false"))
        for shown in (job.wait(check=False), self.client.workloads()):
            self.assertIn("&lt;script&gt;", shown._repr_html_())
        capacity = self.client.capacity(gang=1, gpus_per_node=1)
        self.assertGreater(capacity.free_gpus, 0)
        self.assertIn("north", capacity._repr_html_())
        self.assertIn("that fit now", repr(capacity))
