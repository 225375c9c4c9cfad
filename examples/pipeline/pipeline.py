"""A pipeline from local code: Spark prepares data, Ray trains, and a batch job evaluates.

On `tidewater dev`, the stages share a local folder. In Kubernetes, set CLAIM to a PersistentVolumeClaim, and
SPARK_IMAGE and RAY_IMAGE to images of these frameworks.
"""

import os
import tempfile
from pathlib import Path

import tidewater as tw

client = tw.Client()
claim = os.environ.get("CLAIM")
data = "/data" if claim else tempfile.mkdtemp(prefix="pipeline-")


def stage(name: str, spec: tw.types.WorkloadSpec, *after: tw.Workload) -> tw.Workload:
    if claim:
        spec["volumes"] = [{"claim": claim, "mountPath": data}]
    return client.submit(spec, name=f"{name}-", code=Path(__file__).parent, env={"DATA": data}, after=after)


prepare = stage("prepare", tw.spark("prepare.py", driver_memory="1Gi", image=os.environ.get("SPARK_IMAGE")))
train = stage("train", tw.ray("python3 train.py", head_cpu=0.5, image=os.environ.get("RAY_IMAGE")), prepare)
evaluate = stage("evaluate", tw.batch("python3 evaluate.py", image=os.environ.get("RAY_IMAGE")), train)

for job in (prepare, train, evaluate):
    for line in job.logs(follow=True):
        print(f"{job.name}: {line}")
    job.wait()
