//! Finds the Java that Spark would use.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Stdio;

use tokio::process::Command;

/// The oldest Java version that Spark 4 supports.
const OLDEST_JAVA: u32 = 17;

/// A Java program that can't run Spark.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} {problem}; Spark needs Java {OLDEST_JAVA} or later: on Debian and Ubuntu, apt install openjdk-17-jre-headless, \
     or set JAVA_HOME",
    program.display()
)]
pub(super) struct UnusableJava {
    program: PathBuf,
    problem: JavaProblem,
}

#[derive(Debug, thiserror::Error)]
enum JavaProblem {
    #[error("cannot be run: {0}")]
    NotStarted(std::io::Error),
    #[error("is Java {0}, which is too old")]
    TooOld(u32),
    #[error("-version says {0:?}")]
    UnknownVersion(String),
}

/// Returns the Java program that Spark would choose: the one in `JAVA_HOME`, else the one in
/// `PATH`.
pub(super) fn java_program(java_home: Option<OsString>) -> PathBuf {
    java_home.map_or_else(|| PathBuf::from("java"), |home| PathBuf::from(home).join("bin/java"))
}

/// Returns the feature version of a Java that is recent enough.
pub(super) async fn java_version(java: &std::path::Path) -> Result<u32, UnusableJava> {
    let unusable = |problem| UnusableJava { program: java.to_owned(), problem };
    let output = Command::new(java).arg("-version").stdin(Stdio::null()).kill_on_drop(true).output().await;
    let output = output.map_err(|cause| unusable(JavaProblem::NotStarted(cause)))?;
    let text = String::from_utf8_lossy(&output.stderr);
    match feature_version(&text) {
        Some(version) if version >= OLDEST_JAVA => Ok(version),
        Some(version) => Err(unusable(JavaProblem::TooOld(version))),
        None => Err(unusable(JavaProblem::UnknownVersion(text.lines().next().unwrap_or_default().to_owned()))),
    }
}

/// Parses `17` from `openjdk version "17.0.15" …`, and `8` from `java version "1.8.0_402"`.
fn feature_version(text: &str) -> Option<u32> {
    let quoted = text.split('"').nth(1)?;
    let mut numbers = quoted.split(['.', '-', '+', '_']).map(|n| n.parse().ok());
    match numbers.next()?? {
        1 => numbers.next()?,
        feature => Some(feature),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_versions_old_and_new_are_read() {
        assert_eq!(feature_version("openjdk version \"17.0.15\" 2025-04-15"), Some(17));
        assert_eq!(feature_version("java version \"1.8.0_402\""), Some(8));
        assert_eq!(feature_version("openjdk version \"25-ea\" 2025-09-16"), Some(25));
        assert_eq!(feature_version("command not found"), None);
    }

    #[tokio::test]
    async fn missing_java_error_suggests_package() {
        let error = java_version(std::path::Path::new("/nonexistent/java")).await.expect_err("there is none");
        assert!(error.to_string().contains("openjdk-17-jre-headless"), "{error}");
    }
}
