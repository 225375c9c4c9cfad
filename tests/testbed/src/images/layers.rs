//! The layers of images and their recipes. A layer in the cache is an archive, its checksum, and
//! the folder from which it was made.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ring::digest::{Context, SHA256};

use super::oci::hex;
use super::tar::TarWriter;
use super::{ImageError, RAY_VERSION, SPARK_VERSION, TORCH_VERSION, unusable};
use crate::build::Progress;
use crate::node::find;
use crate::process::{self, Lifetime, tail};

/// Debian's release, and the packages besides its minimal system. Ray's probes need wget, and
/// Spark's scripts ps.
const RELEASE: &str = "bookworm";
const PACKAGES: &str = "python3,openjdk-17-jre-headless,procps,wget";
const MIRROR: &str = "http://deb.debian.org/debian";
/// The version of Python in that release.
const PYTHON: &str = "3.11";
/// Folders that containers don't need.
const USELESS: [&str; 6] =
    ["var/cache/apt", "var/lib/apt/lists", "usr/share/doc", "usr/share/man", "usr/share/locale", "var/log"];
/// The folder for Python packages.
const SITE: &str = "usr/lib/python3/dist-packages";
/// The optional parts of Ray that the tests use.
const RAY_EXTRAS: &str = "default,train";
/// Ray Serve has a layer of its own, because each `ray` command imports it if it can, which takes seconds.
const SERVE_EXTRAS: &str = "default,serve";
/// Ray Serve reads a field that later versions lack.
const PROTOBUF: &str = "protobuf<7";
/// Packages of Ray that few tests import.
const NOT_COMPILED: &str = "/(rllib|tune|train|serve|tests)/";
const BUSYBOX: &str = "/bin/busybox";
const ENTRYPOINT: &str = include_str!("spark-entrypoint.sh");
const SQUARES: &str = include_str!("squares.py");
/// A replacement for pip's script, which has the path of the Python that installed it.
const RAY: &str = "#!/usr/bin/python3\nfrom ray.scripts.scripts import main\n\nmain()\n";
/// The files of Ray's layer beside its packages. Without a cluster configuration in its home, Ray's dashboard
/// asks the metadata addresses of three clouds where it runs, even if usage statistics are off.
const RAY_FILES: [(&str, &str); 2] =
    [("usr/local/bin/ray", RAY), ("root/ray_bootstrap_config.yaml", "provider: {type: local}\n")];
/// The folder of PyTorch's environment, which has a Python of its own.
pub(super) const TORCH_PREFIX: &str = "opt/torch";
/// conda-forge's build for CPUs with OpenBLAS. PyPI's needs gigabytes of CUDA, and Debian's is PyTorch 1.
const TORCH_BUILD: &str = "cpu_generic*";
/// A replacement for conda's script, which has the path at which the environment was made.
const TORCHRUN: &str = "#!/usr/bin/env python3\nfrom torch.distributed.run import main\n\nmain()\n";

/// The interval of lines about the same step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Parts of the tools' messages if a download fails.
const UNREACHABLE: [&str; 8] = [
    "Could not resolve",
    "Temporary failure in name resolution",
    "Name or service not known",
    "NewConnectionError",
    "Failed getting release file",
    "Couldn't download",
    "No matching distribution found",
    "Download error",
];

/// A layer of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Layer {
    /// This machine's static busybox under all of its names.
    Busybox,
    /// Debian's minimal system with Python and Java.
    Base,
    /// Ray, on top of `Base`.
    Ray,
    /// Ray with Ray Serve, on top of `Base`.
    RayServe,
    /// Spark, on top of `Base`.
    Spark,
    /// PyTorch, on top of `Base`.
    Torch,
}

/// A layer in the cache.
#[derive(Debug, Clone)]
pub(super) struct CachedLayer {
    pub archive: PathBuf,
    /// The checksum of the archive, in hexadecimal.
    pub sha256: String,
    pub bytes: u64,
    /// The folder from which it was made, if that was kept.
    pub root: PathBuf,
}

impl CachedLayer {
    /// Reads the layer in this folder, or returns `None` if it isn't complete.
    pub(super) fn read(folder: &Path) -> Option<Self> {
        let text = fs::read_to_string(folder.join("layer")).ok()?;
        let (sha256, bytes) = text.trim().split_once(' ')?;
        let (archive, root) = (folder.join("layer.tar"), folder.join("root"));
        Some(Self { archive, sha256: sha256.to_owned(), bytes: bytes.parse().ok()?, root })
    }
}

impl Layer {
    pub(super) fn name(self) -> &'static str {
        match self {
            Layer::Busybox => "busybox",
            Layer::Base => "base",
            Layer::Ray => "ray",
            Layer::RayServe => "ray-serve",
            Layer::Spark => "spark",
            Layer::Torch => "torch",
        }
    }

    /// Returns the name of its folder in the cache: the layer's name and a hash of its recipe.
    pub(super) fn key(self) -> Result<String, ImageError> {
        let mut hash = Context::new(&SHA256);
        let mut add = |part: &[u8]| {
            hash.update(&(part.len() as u64).to_le_bytes());
            hash.update(part);
        };
        add(std::env::consts::ARCH.as_bytes());
        match self {
            Layer::Busybox => add(&busybox()?),
            Layer::Base => [RELEASE, PACKAGES, &USELESS.concat()].iter().for_each(|part| add(part.as_bytes())),
            Layer::Ray | Layer::RayServe => {
                let files = RAY_FILES.into_iter().flat_map(<[&str; 2]>::from);
                let parts =
                    [PYTHON, NOT_COMPILED].into_iter().chain(files).map(str::to_owned).chain(self.ray_packages());
                parts.for_each(|part| add(part.as_bytes()))
            }
            Layer::Spark => {
                [SPARK_VERSION, ENTRYPOINT, SQUARES, NOT_COMPILED].iter().for_each(|part| add(part.as_bytes()))
            }
            Layer::Torch => [PYTHON, TORCH_VERSION, TORCH_BUILD, TORCH_PREFIX, TORCHRUN]
                .iter()
                .for_each(|part| add(part.as_bytes())),
        }
        Ok(format!("{}-{}", self.name(), &hex(hash.finish().as_ref())[..16]))
    }

    fn ray_packages(self) -> Vec<String> {
        match self {
            Layer::RayServe => vec![format!("ray[{SERVE_EXTRAS}]=={RAY_VERSION}"), PROTOBUF.to_owned()],
            _ => vec![format!("ray[{RAY_EXTRAS}]=={RAY_VERSION}")],
        }
    }

    /// Makes the layer in this empty folder.
    pub(super) fn make(self, folder: &Path, progress: Progress<'_>) -> Result<(), ImageError> {
        let began = Instant::now();
        let root = folder.join("root");
        fs::create_dir_all(&root).map_err(unusable(&root))?;
        let maker = LayerBuilder { layer: self, folder, root: &root, progress };
        match self {
            Layer::Busybox => maker.busybox()?,
            Layer::Base => maker.base()?,
            Layer::Ray | Layer::RayServe => maker.ray()?,
            Layer::Spark => maker.spark()?,
            Layer::Torch => maker.torch()?,
        }
        if self != Layer::Busybox {
            maker.pack()?;
        }
        let archive = folder.join("layer.tar");
        let (sha256, bytes) = checksum(&archive).map_err(unusable(&archive))?;
        // Spark and PyTorch also run on this machine, from their folders.
        if !matches!(self, Layer::Spark | Layer::Torch) {
            fs::remove_dir_all(&root).map_err(unusable(&root))?;
        }
        let place = folder.join("layer");
        // This file is written last. Its presence shows that the folder is complete.
        fs::write(&place, format!("{sha256} {bytes}\n")).map_err(unusable(&place))?;
        let (mib, seconds) = (bytes >> 20, began.elapsed().as_secs_f64());
        progress(&format!("made the {} layer, {mib} MiB, in {seconds:.0} s", self.name()));
        Ok(())
    }
}

/// The state of a layer while it is being made.
struct LayerBuilder<'a> {
    layer: Layer,
    folder: &'a Path,
    root: &'a Path,
    progress: Progress<'a>,
}

impl LayerBuilder<'_> {
    fn busybox(&self) -> Result<(), ImageError> {
        let binary = busybox()?;
        let listed = Command::new(BUSYBOX).arg("--list").output().map_err(unusable(Path::new(BUSYBOX)))?;
        let names = String::from_utf8_lossy(&listed.stdout).into_owned();
        let archive = self.folder.join("layer.tar");
        let write = || -> io::Result<()> {
            let mut tape = TarWriter::new(BufWriter::new(File::create(&archive)?));
            for (folder, mode) in [("bin/", 0o755), ("etc/", 0o755), ("root/", 0o700), ("tmp/", 0o1777)] {
                tape.folder(folder, mode)?;
            }
            let users = "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/tmp:/bin/sh\n";
            tape.file("etc/passwd", 0o644, users.len() as u64, users.as_bytes())?;
            tape.file("bin/busybox", 0o755, binary.len() as u64, &binary[..])?;
            for name in names.lines().filter(|name| *name != "busybox") {
                tape.link(&format!("bin/{name}"), "busybox")?;
            }
            tape.finish()
        };
        write().map_err(unusable(&archive))
    }

    fn base(&self) -> Result<(), ImageError> {
        let layer = self.layer.name();
        if !rustix::process::geteuid().is_root() {
            return Err(ImageError::Root(layer));
        }
        self.needs("debootstrap", "debootstrap")?;
        // The mounts of debootstrap end with their namespace, even after a failure.
        let mut command = Command::new("unshare");
        command.args(["--mount", "debootstrap", "--variant=minbase"]).arg(format!("--include={PACKAGES}"));
        command.arg(RELEASE).arg(self.root).arg(MIRROR).env("DEBIAN_FRONTEND", "noninteractive");
        self.run("Debian's packages", command)?;
        for useless in USELESS {
            let place = self.root.join(useless);
            if place.exists() {
                fs::remove_dir_all(&place).and_then(|()| fs::create_dir(&place)).map_err(unusable(&place))?;
            }
        }
        Ok(())
    }

    fn ray(&self) -> Result<(), ImageError> {
        let arch = std::env::consts::ARCH;
        let mut pip = self.pip()?;
        // Wheels for the Python in the image, whichever version this machine has.
        pip.args(["--only-binary=:all:", "--implementation=cp", "--python-version", PYTHON]);
        for platform in ["manylinux2014", "manylinux_2_17", "manylinux_2_28", "manylinux_2_31"] {
            pip.arg(format!("--platform={platform}_{arch}"));
        }
        pip.args(self.layer.ray_packages());
        self.run("Ray's packages", pip)?;
        self.compile()?;
        RAY_FILES.into_iter().try_for_each(|(name, text)| self.executable(name, text))
    }

    fn spark(&self) -> Result<(), ImageError> {
        let mut pip = self.pip()?;
        pip.arg(format!("pyspark=={SPARK_VERSION}"));
        self.run("Spark's packages", pip)?;
        self.compile()?;
        self.executable("opt/tidewater/squares.py", SQUARES)?;
        self.executable("opt/entrypoint.sh", ENTRYPOINT)
    }

    fn torch(&self) -> Result<(), ImageError> {
        let micromamba = find("micromamba").ok_or(ImageError::Micromamba(self.layer.name()))?;
        let prefix = self.root.join(TORCH_PREFIX);
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(&prefix);
        create.args([format!("python={PYTHON}"), format!("pytorch={TORCH_VERSION}={TORCH_BUILD}")]).arg("nomkl");
        self.run("PyTorch's packages", create)?;
        let headers = prefix.join("include");
        fs::remove_dir_all(&headers).map_err(unusable(&headers))?;
        // It may be a hard link into micromamba's own cache.
        let script = prefix.join("bin/torchrun");
        fs::remove_file(&script).map_err(unusable(&script))?;
        self.executable(&format!("{TORCH_PREFIX}/bin/torchrun"), TORCHRUN)
    }

    /// Returns a `pip install` command for the folder, from a separate installation of pip.
    fn pip(&self) -> Result<Command, ImageError> {
        self.needs("python3", "python3-venv")?;
        let venv = self.folder.join("venv");
        let mut command = Command::new("python3");
        command.args(["-m", "venv"]).arg(&venv);
        self.run("a Python environment", command)?;
        let mut pip = Command::new(venv.join("bin/pip"));
        pip.args(["install", "--no-compile", "--progress-bar=off", "--target"]).arg(self.root.join(SITE));
        Ok(pip)
    }

    /// Compiles the packages. Otherwise every process in every container would do so when it
    /// starts. It needs the same version of Python as in the image. If this machine has another
    /// one, containers start more slowly.
    fn compile(&self) -> Result<(), ImageError> {
        let python = PathBuf::from(format!("/usr/bin/python{PYTHON}"));
        if !python.is_file() {
            return Ok(());
        }
        let mut compile = Command::new(python);
        // Unchecked hashes, since archives don't store fractions of a second. Errors are hidden,
        // because some packages have files for other versions of Python.
        compile.args([
            "-m",
            "compileall",
            "-qq",
            "-j0",
            "--invalidation-mode=unchecked-hash",
            "-x",
            NOT_COMPILED,
            "-s",
        ]);
        compile.arg(self.root).args(["-p", "/"]).arg(self.root.join(SITE));
        let mut shell = Command::new("sh");
        shell.args(["-c", r#""$@" || true"#, "sh"]).arg(compile.get_program()).args(compile.get_args());
        self.run("compiling them", shell)
    }

    fn pack(&self) -> Result<(), ImageError> {
        let mut tar = Command::new("tar");
        tar.args(["--numeric-owner", "--owner=0", "--group=0", "--sort=name"]);
        if self.layer == Layer::Base {
            // Keeps the owners of the system's files.
            tar = Command::new("tar");
            tar.args(["--numeric-owner", "--sort=name"]);
        }
        tar.arg("-C").arg(self.root).arg("-cf").arg(self.folder.join("layer.tar")).arg(".");
        self.run("its archive", tar)?;
        let venv = self.folder.join("venv");
        if venv.exists() {
            fs::remove_dir_all(&venv).map_err(unusable(&venv))?;
        }
        Ok(())
    }

    fn executable(&self, name: &str, text: &str) -> Result<(), ImageError> {
        let place = self.root.join(name);
        let folder = place.parent().unwrap_or(self.root);
        fs::create_dir_all(folder).map_err(unusable(folder))?;
        let file = OpenOptions::new().create(true).write(true).truncate(true).mode(0o755).open(&place);
        file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(unusable(&place))
    }

    fn needs(&self, program: &'static str, package: &'static str) -> Result<(), ImageError> {
        find(program).map(drop).ok_or(ImageError::Program { layer: self.layer.name(), program, package })
    }

    /// Runs a step and reports its duration.
    fn run(&self, what: &str, mut command: Command) -> Result<(), ImageError> {
        let (layer, began) = (self.layer.name(), Instant::now());
        (self.progress)(&format!("making the {layer} layer of container images, once: {what}"));
        let log = self.folder.with_extension("log");
        let file = OpenOptions::new().create(true).append(true).open(&log).map_err(unusable(&log))?;
        let output = file.try_clone().map_err(unusable(&log))?;
        command.stdin(Stdio::null()).stdout(output).stderr(file);
        let mut running = process::spawn(command, Lifetime::Ours).map_err(unusable(self.folder))?;
        let mut last_progress = Instant::now();
        let status = loop {
            if let Some(status) = running.try_wait().map_err(unusable(self.folder))? {
                break status;
            }
            if last_progress.elapsed() >= PROGRESS_INTERVAL {
                (self.progress)(&format!("still at {what}: {} s", began.elapsed().as_secs()));
                last_progress = Instant::now();
            }
            std::thread::sleep(POLL_INTERVAL);
        };
        if status.success() {
            (self.progress)(&format!("{what}: {:.0} s", began.elapsed().as_secs_f64()));
            return Ok(());
        }
        let end = tail(&log);
        if UNREACHABLE.iter().any(|sign| end.contains(sign)) {
            return Err(ImageError::Network { layer, log, end });
        }
        Err(ImageError::Failed { layer, log, end })
    }
}

/// Reads this machine's busybox, which must be linked statically.
fn busybox() -> Result<Vec<u8>, ImageError> {
    let missing = || ImageError::Program { layer: "busybox", program: "a static busybox", package: "busybox-static" };
    let binary = fs::read(BUSYBOX).map_err(|_| missing())?;
    let loader = |sign: &[u8]| binary.windows(sign.len()).any(|window| window == sign);
    if loader(b"/ld-linux") || loader(b"/ld-musl") { Err(missing()) } else { Ok(binary) }
}

/// Returns the SHA-256 checksum and the length of a file.
pub(super) fn checksum(file: &Path) -> io::Result<(String, u64)> {
    let (mut file, mut hash, mut length) = (File::open(file)?, Context::new(&SHA256), 0);
    let mut buffer = vec![0; 1 << 20];
    loop {
        let read = file.read(&mut buffer)?;
        if read == 0 {
            return Ok((hex(hash.finish().as_ref()), length));
        }
        hash.update(&buffer[..read]);
        length += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_layer_is_cache_miss() {
        let dir = tempfile::tempdir().expect("a folder");
        assert!(CachedLayer::read(dir.path()).is_none());
        fs::write(dir.path().join("layer"), "abc 12\n").expect("written");
        let made = CachedLayer::read(dir.path()).expect("there");
        assert_eq!((made.sha256.as_str(), made.bytes), ("abc", 12));
    }

    #[test]
    fn rays_image_prevents_cloud_metadata_queries() {
        let settings = crate::Image::Ray.settings();
        let mut variables = settings["Env"].as_array().expect("a list").iter().filter_map(|entry| entry.as_str());
        assert!(variables.clone().any(|variable| variable == "RAY_USAGE_STATS_ENABLED=0"));
        let home = variables.find_map(|variable| variable.strip_prefix("HOME=/")).expect("it has a home");
        assert!(RAY_FILES.iter().any(|(name, _)| *name == format!("{home}/ray_bootstrap_config.yaml")));
    }

    #[test]
    fn checksum_matches_sha256_test_vector() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("x");
        fs::write(&file, "abc").expect("written");
        // FIPS 180-2, appendix B.1.
        let known = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(checksum(&file).expect("read"), (known.to_owned(), 3));
    }

    #[test]
    fn only_network_failures_are_missing_prerequisites() {
        let dir = tempfile::tempdir().expect("a folder");
        let (folder, root) = (dir.path().join("ray.half"), dir.path().join("ray.half/root"));
        fs::create_dir_all(&root).expect("made");
        let maker = LayerBuilder { layer: Layer::Ray, folder: &folder, root: &root, progress: &|_| {} };
        let report = |text: &str| {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("echo '{text}'; exit 1")]);
            maker.run("a step", command).expect_err("it fails")
        };
        let error = report("something else");
        assert!(!error.is_missing_prerequisite() && error.to_string().contains("something else"), "{error}");
        assert!(report("NewConnectionError: no route").is_missing_prerequisite());
    }
}
