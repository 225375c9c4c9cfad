//! `--setup`, and the causes of failures in statuses.

use std::time::Duration;

use super::Laptop;
use crate::TestResult;
use crate::dev::Dev;
use crate::environment::TestEnvironment;

/// Works on both runtimes. `IMAGE` is only set for pods.
pub const BATCH: &str = r#"
mkdir -p project/src && echo inside >project/src/file
small=(--image "${IMAGE:-none}" --cpu 100m --memory 128Mi)
submit --name ready "${small[@]}" --count 2 --code project --working-dir src --setup 'export SEEN=$(cat file)$RANK' --wait -- sh -c 'echo $SEEN'
same "$(tidewater logs ready | sort | xargs)" 'workers-0 | inside0 workers-1 | inside1'
fails 1 'failed: setup failed: ERROR: no torhc' submit "${small[@]}" --setup 'echo ERROR: no torhc; false' --wait -- true
fails 1 'failed: RuntimeError: CUDA out of memory' submit "${small[@]}" --wait -- sh -c 'echo RuntimeError: CUDA out of memory; exit 1'
"#;

/// The real pip replaces a version and builds from source, without changing the machine's Python.
pub const PIP: &str = r#"
mkdir -p packages/{1,2}
for version in 1 2; do
  echo "print($version)" >packages/$version/probe.py
  printf '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n' >packages/$version/pyproject.toml
  cat >packages/$version/backend.py <<END
import zipfile
def build_wheel(folder, *_, **__):
    name = "probe-$version-py3-none-any.whl"
    with zipfile.ZipFile(f"{folder}/{name}", "w", strict_timestamps=False) as wheel:
        wheel.write("probe.py")
        wheel.writestr("probe-$version.dist-info/METADATA", "Metadata-Version: 2.1\nName: probe\nVersion: $version\n")
        wheel.writestr("probe-$version.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("probe-$version.dist-info/RECORD", "")
    return name
END
done
install='pip install --no-index ./1; pip install --no-index ./2'
same "$(submit --code packages --setup "$install" --follow -- python3 -m probe | tail -n 1)" 2
fails 1 'No module named probe' submit --wait -- python3 -m probe
"#;

/// The workers of both frameworks run the setup. The images are only set for pods.
pub const FRAMEWORKS: &str = r#"
mkdir -p set-up/src
echo 'import os, ray; print("saw", ray.get(ray.remote(lambda: os.environ["SEEN"]).remote()))' >set-up/src/on_ray.py
echo 'import os, pyspark; print("saw", *pyspark.SparkContext().parallelize([0], 1).map(lambda _: os.environ["SEEN"]).collect())' >set-up/src/on_spark.py
flags=(--code set-up --working-dir src --setup 'export SEEN=$(ls | wc -l)' --follow)
ray=(--framework ray --image "${RAY_IMAGE:-none}")
has "$(submit "${ray[@]}" "${flags[@]}" -- python on_ray.py)" 'saw 2'
has "$(submit --framework spark --image "${SPARK_IMAGE:-none}" "${flags[@]}" -- on_spark.py)" 'saw 2'
fails 1 'failed: setup failed' submit "${ray[@]}" --setup false --wait -- true
"#;

/// Real Ray and Spark start behind a setup.
pub fn of_frameworks(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut dev = Dev::start(test_env)?;
    Laptop { patience: Duration::from_secs(900), ..Laptop::of(test_env, dev.api.places()) }.run(FRAMEWORKS)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}
