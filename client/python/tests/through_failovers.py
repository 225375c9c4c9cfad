"""Submits and follows while the system test kills coordinators, whenever it sees this program's progress."""

import os
import time

import tidewater as tw

client = tw.Client(namespace="failovers")
held = {**tw.batch("true"), "hold": True}
for number in range(1, 41):
    client.submit(held, name="generated-" if number % 2 else f"named-{number}")
    print("submitted", number)
    time.sleep(0.05)
assert len(client.workloads()) == 40, client.workloads()

count = f"n=0; until [ -e {os.getcwd()}/finish ] && [ $n -gt 20 ]; do n=$((n + 1)); echo $n; sleep 0.1; done; echo end"
job = tw.Client().submit(tw.batch(count), env=dict([os.environ["MARKED"].split("=")]))
lines = []
for line in job.logs(follow=True):
    lines.append(line)
    print("read", line)
assert lines == [*map(str, range(1, len(lines))), "end"], lines
assert job.wait().phase == "Succeeded"
