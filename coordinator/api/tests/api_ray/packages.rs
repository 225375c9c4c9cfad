//! Uploads, and the code that a job gets of them.

use std::collections::BTreeMap;

use code_archive::{Access, unpack_code};
use coordinator::code::Location;
use protocol::ids::Namespace;
use protocol::workload::MAX_RAY_PACKAGES;

use super::*;

const ZIP: &str = "_ray_pkg_0123abcd.zip";
const WHEEL: &str = "tool-1.0+cpu-py3-none-any.whl";

impl Site {
    async fn package(&self, method: &str, name: &str, content: &str) -> Answer {
        self.api.ask(method, &format!("/api/packages/gcs/{name}"), &[], content).await
    }

    async fn upload(&self, name: &str, content: &str) {
        let answer = self.package("PUT", name, content).await;
        assert_eq!(answer.code, 200, "{}", answer.body);
    }

    /// Unpacks the code of a job as its agent does.
    async fn files(&self, id: &str) -> BTreeMap<String, String> {
        let namespace = Namespace::new("default").unwrap();
        let digest = self.spec(id).await["code"].as_str().unwrap().parse().unwrap();
        let mut archive = vec![];
        for chunk in self.code.index(&namespace, digest).await.unwrap().chunks {
            archive.extend_from_slice(&self.code.get(&Location::chunk(&namespace, chunk.digest)).await.unwrap());
        }
        let folder = tempfile::tempdir().unwrap();
        unpack_code(&archive[..], &folder.path().join("code"), Access::Owner).unwrap();
        let files = std::fs::read_dir(folder.path().join("code")).unwrap().map(Result::unwrap);
        files
            .map(|file| (file.file_name().into_string().unwrap(), std::fs::read_to_string(file.path()).unwrap()))
            .collect()
    }
}

fn using(names: &[&str]) -> Value {
    let addresses = Vec::from_iter(names.iter().map(|name| format!("gcs://{name}")));
    json!({"entrypoint": "x", "runtime_env": {"working_dir": addresses[0], "py_modules": addresses[1..]}})
}

#[tokio::test]
async fn job_keeps_the_packages_of_its_submission() {
    let site = Site::start().await;
    assert_eq!(site.package("GET", ZIP, "").await.code, 404);
    // It spans several chunks and two batches.
    let large: String =
        ["PK".to_owned()].into_iter().chain((0..1_400_000).map(|number| format!("{number} "))).collect();
    site.upload(ZIP, &large).await;
    assert_eq!(site.package("GET", ZIP, "").await.code, 200);
    for (id, build) in [("first", "PK one"), ("second", "PK two")] {
        assert_eq!(site.package("GET", WHEEL, "").await.code, 404, "a wheel is always uploaded again");
        site.upload(WHEEL, build).await;
        site.submit(id, using(&[ZIP, WHEEL, ZIP])).await;
    }
    for (id, build) in [("first", "PK one"), ("second", "PK two")] {
        let files = site.files(id).await;
        assert!(files.len() == 2 && files[ZIP] == large && files[WHEEL] == build, "{id}: {:?}", files.keys());
    }
}

#[tokio::test]
async fn namespaces_share_no_packages() {
    let site = Site::start().await;
    site.upload(ZIP, "PK").await;
    refused(&site.api.get(&format!("/ray/team/api/packages/gcs/{ZIP}")).await, 404, "does not exist");
    refused(&site.post("/ray/team", &using(&[ZIP])).await, 400, "namespace team lacks package");
}

#[tokio::test]
async fn package_may_have_100_mib() {
    let site = Site::start().await;
    let mut content = "PK".repeat(50 << 20);
    site.upload(ZIP, &content).await;
    content.push('x');
    refused(&site.package("PUT", "_ray_pkg_large.zip", &content).await, 413, "more than 100 MiB");
    assert_eq!(site.package("GET", "_ray_pkg_large.zip", "").await.code, 404);
}

#[tokio::test]
async fn job_may_have_ten_packages() {
    let site = Site::start().await;
    let names = Vec::from_iter((0..=MAX_RAY_PACKAGES).map(|number| format!("_ray_pkg_{number}.zip")));
    let names = Vec::from_iter(names.iter().map(String::as_str));
    for name in &names {
        site.upload(name, &format!("PK {name}")).await;
    }
    refused(&site.post("", &using(&names)).await, 400, "11 uploaded packages; at most 10");
    site.submit("job", using(&names[1..])).await;
    assert_eq!(site.files("job").await.len(), 10);
}

#[tokio::test]
async fn invalid_upload_is_refused() {
    let code = CodeSettings { max_bytes_of_namespace: 1 << 20, ..CodeSettings::default() };
    let site = Site::with(Settings::default(), code).await;
    for name in ["a.txt", "..%2Fa.zip", ".zip", &format!("{}.zip", "x".repeat(200))] {
        refused(&site.package("PUT", name, "PK").await, 400, "write the name of a .zip");
    }
    for content in ["", "text"] {
        refused(&site.package("PUT", ZIP, content).await, 400, "not a zip file");
    }
    refused(&site.package("PUT", ZIP, &"PK".repeat(10 << 20)).await, 413, "--max-code-of-namespace");
    assert_eq!(site.package("GET", ZIP, "").await.code, 404);
}
