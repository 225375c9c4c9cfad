//! Persistent volumes. A workload names claims, and each Kubernetes cluster mounts its own.

use std::str::FromStr;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::secrets::{path_problem, shown};
use super::{WorkloadSpec, is_default};
use crate::kubernetes::is_dns_name;

/// The largest number of volumes of one workload.
pub const MAX_VOLUMES: usize = 64;
/// The longest `subPath`, in bytes.
const MAX_SUB_PATH: usize = 4096;
/// The folders in which Tidewater mounts files of its own.
const OWN_FOLDERS: [&str; 2] = ["/tidewater", "/etc/tidewater"];

/// A mount of a PersistentVolumeClaim in the workload's namespace of its cluster. All members get it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VolumeUse {
    /// The claim's name.
    pub claim: String,
    /// The folder in which members see the volume.
    pub mount_path: String,
    /// True if members can't write to it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub read_only: bool,
    /// The folder of the volume that is mounted. By default its root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sub_path: Option<String>,
    /// True if the claims of this name have the same files in all clusters, so that a retry may
    /// run in another one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shared: bool,
}

/// A volume on the command line that can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadVolume {
    /// It does not have the parts of a volume.
    #[error("write CLAIM:/PATH or CLAIM:/PATH:OPTIONS, such as data:/data:ro")]
    Form,
    /// It has an unknown option.
    #[error("{0:?} is not an option: write ro, rw, shared or subPath=FOLDER, separated by commas")]
    Option(String),
    /// One of its parts is invalid.
    #[error("{0}")]
    Part(String),
}

impl FromStr for VolumeUse {
    type Err = BadVolume;

    /// Parses `CLAIM:/PATH[:OPTIONS]`.
    fn from_str(text: &str) -> Result<Self, BadVolume> {
        let (claim, rest) = text.split_once(':').ok_or(BadVolume::Form)?;
        let (path, options) = rest.split_once(':').unwrap_or((rest, "rw"));
        let mut volume = Self { claim: claim.to_owned(), mount_path: path.to_owned(), ..Self::default() };
        for option in options.split(',') {
            match (option, option.strip_prefix("subPath=")) {
                (_, Some(folder)) => volume.sub_path = Some(folder.to_owned()),
                ("ro" | "rw", _) => volume.read_only |= option == "ro",
                ("shared", _) => volume.shared = true,
                _ => return Err(BadVolume::Option(shown(option))),
            }
        }
        let problem = volume.problems().next();
        problem.map_or(Ok(volume), |(_, problem)| Err(BadVolume::Part(problem)))
    }
}

impl VolumeUse {
    /// Returns the fields that are invalid by themselves, each with its problem.
    fn problems(&self) -> impl Iterator<Item = (&'static str, String)> + use<> {
        let claim = (!is_dns_name(&self.claim)).then(|| {
            let rule = "write the name of a PersistentVolumeClaim, with a-z, 0-9, '-' and '.'";
            ("claim", format!("{:?} is not a claim: {rule}", shown(&self.claim)))
        });
        let described = |field, text: &str, problem| (field, format!("{:?} {problem}", shown(text)));
        let path = &self.mount_path;
        let mount_path = mount_path_problem(path).map(|problem| described("mountPath", path, problem));
        let sub_path =
            self.sub_path.as_ref().and_then(|path| Some(described("subPath", path, sub_path_problem(path)?)));
        [claim, mount_path, sub_path].into_iter().flatten()
    }
}

/// Returns the names in a path, so that `/data/` and `//data` are the same.
fn steps(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|step| !matches!(*step, "" | "."))
}

/// Returns true if two absolute paths name the same folder.
pub fn is_same_folder(one: &str, other: &str) -> bool {
    steps(one).eq(steps(other))
}

/// Returns true if a path is a folder, or lies in it.
fn is_within(path: &str, folder: &str) -> bool {
    let mut inner = steps(path);
    steps(folder).all(|step| inner.next() == Some(step))
}

/// Returns the reason why a workload can't mount anything at this path.
pub(super) fn mount_path_problem(path: &str) -> Option<&'static str> {
    path_problem(path).or_else(|| match path {
        _ if steps(path).next().is_none() => Some("is the root folder: choose a folder in it"),
        _ if OWN_FOLDERS.iter().any(|own| is_within(path, own)) => Some("has Tidewater's own files: choose another"),
        _ => None,
    })
}

fn sub_path_problem(path: &str) -> Option<&'static str> {
    match path {
        "" => Some("is empty: name a folder of the volume, or leave it out"),
        _ if path.starts_with('/') => Some("is an absolute path: write it without the first '/'"),
        _ if path.len() > MAX_SUB_PATH => Some("is too long: at most 4096 bytes are allowed"),
        _ if path.contains('\0') => Some("contains a NUL character, which a path can't have"),
        _ if steps(path).any(|step| step == "..") => Some("contains '..': write the path without it"),
        _ => None,
    }
}

impl WorkloadSpec {
    /// Returns true if it may write to a claim whose files exist in one cluster only.
    pub fn writes_unshared_claim(&self) -> bool {
        let is_shared = |claim: &String| self.volumes.iter().any(|volume| volume.shared && volume.claim == *claim);
        let own = self.volumes.iter().filter(|volume| !volume.read_only).map(|volume| &volume.claim);
        let of_template = self.pod_template.iter().flat_map(|template| template.written_claims());
        let gang = self.manifest.as_ref().and_then(|manifest| manifest.gang());
        gang.is_some_and(|gang| gang.keeps_volumes) || !own.chain(of_template).all(is_shared)
    }

    /// Returns the reason why a folder can't be mounted beside the secrets, the tokens and these volumes.
    pub(super) fn mount_conflict(&self, path: &str, volumes: &[VolumeUse]) -> Option<String> {
        let secrets = self.secrets.iter().filter_map(|secret| secret.mount_path.as_ref());
        let mut sealed = secrets.chain(self.tokens.iter().map(|token| &token.mount_path));
        // A mount point can't be created in a read-only folder.
        let other = sealed.find(|folder| is_within(path, folder));
        let other = other.or(volumes.iter().map(|volume| &volume.mount_path).find(|other| is_same_folder(path, other)));
        other.map(|other| format!("{} is already mounted: each mount needs its own folder", shown(other)))
    }

    pub(super) fn check_volumes(&self, bad: &mut impl FnMut(String, String)) {
        let all = &self.volumes;
        if self.manifest.is_some() && !all.is_empty() {
            return bad("spec.volumes".into(), "a manifest has its own pod templates: write the volumes there".into());
        }
        if all.len() > MAX_VOLUMES {
            return bad("spec.volumes".into(), format!("{} volumes; at most {MAX_VOLUMES} are allowed", all.len()));
        }
        for (i, volume) in all.iter().enumerate() {
            let earlier = &all[..i];
            let conflict = || Some(("mountPath", self.mount_conflict(&volume.mount_path, earlier)?));
            let contradiction = || {
                let other =
                    earlier.iter().position(|other| other.claim == volume.claim && other.shared != volume.shared)?;
                Some(("shared", format!("spec.volumes[{other}] has the same claim: set it in both, or in neither")))
            };
            if let Some((field, problem)) = volume.problems().next().or_else(conflict).or_else(contradiction) {
                bad(format!("spec.volumes[{i}].{field}"), problem);
            }
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(volumes: &Value) -> WorkloadSpec {
        let batch = json!({"command": ["c"], "groups": [{"cpu": 1, "memory": "1Gi"}]});
        let secrets = json!([{"name": "s", "mountPath": "/run/s"}]);
        serde_json::from_value(json!({"batch": batch, "secrets": secrets, "volumes": volumes})).unwrap()
    }

    fn invalid_fields(volumes: &Value) -> Vec<String> {
        spec(volumes).problems().into_iter().map(|problem| problem.field).collect()
    }

    #[test]
    fn invalid_volumes_name_their_field() {
        let valid = json!({"claim": "data.v2", "mountPath": "/run", "subPath": "a/b"});
        assert_eq!(invalid_fields(&json!([valid])), [""; 0]);
        let cases = [
            ("claim", vec!["", "Data", "./data", "a_b"]),
            ("mountPath", vec!["", "data", "/", "/.", "/a/..", "/tidewater/", "/etc/tidewater/x", "/run/s/x"]),
            ("subPath", vec!["", "/a", "a/../.."]),
        ];
        for (field, values) in cases {
            for value in values {
                let mut volume = valid.clone();
                volume[field] = json!(value);
                assert_eq!(invalid_fields(&json!([volume])), [format!("spec.volumes[0].{field}")], "{value}");
            }
        }
    }

    #[test]
    fn volumes_must_agree_with_each_other() {
        let first = json!({"claim": "a", "mountPath": "/a"});
        assert_eq!(invalid_fields(&json!([first, {"claim": "b", "mountPath": "/a/"}])), ["spec.volumes[1].mountPath"]);
        let shared = json!({"claim": "a", "mountPath": "/a/b", "shared": true});
        assert_eq!(invalid_fields(&json!([first, shared])), ["spec.volumes[1].shared"]);
        let many = (0..=MAX_VOLUMES).map(|i| json!({"claim": "a", "mountPath": format!("/{i}")}));
        assert_eq!(invalid_fields(&many.collect()), ["spec.volumes"]);
    }

    #[test]
    fn only_writable_unshared_claims_pin_workload() {
        let writes = |text: &str| spec(&json!([text.parse::<VolumeUse>().unwrap()])).writes_unshared_claim();
        assert_eq!(["a:/a", "a:/a:rw", "a:/a:ro", "a:/a:shared"].map(writes), [true, true, false, false]);
        assert!(!spec(&json!([])).writes_unshared_claim());
    }

    #[test]
    fn the_command_line_form_has_all_fields() {
        let volume: VolumeUse = "data:/data:ro,shared,subPath=v2".parse().unwrap();
        let written = json!({"claim": "data", "mountPath": "/data", "readOnly": true, "subPath": "v2", "shared": true});
        assert_eq!(json!(volume), written);
        assert_eq!("data".parse::<VolumeUse>(), Err(BadVolume::Form));
        assert_eq!("data:/d:z".parse::<VolumeUse>(), Err(BadVolume::Option("z".into())));
        assert!(matches!("/home/me:/data".parse::<VolumeUse>(), Err(BadVolume::Part(_))));
    }
}
