//! The version of Ray that a workload brings along, as far as its specification tells.

use super::WorkloadSpec;

/// The first version of Ray that can require a token of its clients.
pub const RAY_WITH_TOKENS: (u32, u32) = (2, 52);

impl WorkloadSpec {
    /// Returns a warning if other pods could use the workload's cluster without a token.
    pub fn protection_warning(&self) -> Option<String> {
        let (major, minor) = self.ray_version().filter(|version| *version < RAY_WITH_TOKENS)?;
        let (_, needed) = RAY_WITH_TOKENS;
        Some(format!(
            "Ray {major}.{minor} can't require a token: in Kubernetes, only a NetworkPolicy keeps other pods out (use Ray 2.{needed} or later)"
        ))
    }

    /// Returns the version of Ray in the workload's image: what its manifest says, or else the image's
    /// tag. `None` if neither tells, or if it is not Ray.
    pub fn ray_version(&self) -> Option<(u32, u32)> {
        if let Some(ray) = &self.ray {
            return ray.image.as_deref().and_then(of_image);
        }
        let object = self.manifest.as_ref()?.object();
        let cluster = &object["spec"]["rayClusterSpec"];
        let image = &cluster["headGroupSpec"]["template"]["spec"]["containers"][0]["image"];
        cluster["rayVersion"].as_str().and_then(parse).or_else(|| of_image(image.as_str()?))
    }
}

fn of_image(image: &str) -> Option<(u32, u32)> {
    let without_digest = image.split('@').next()?;
    // A colon before the last slash belongs to the registry's port.
    parse(without_digest.rsplit('/').next()?.split_once(':')?.1)
}

/// Reads `2.52` from `2.52.1-py311-gpu`.
fn parse(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => Some((major, minor)),
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn version_is_parsed_from_image_tag() {
        let version = |image: &str| {
            let ray = json!({"image": image, "entrypoint": "true", "head": {"cpu": "1", "memory": "1Gi"}});
            serde_json::from_value::<WorkloadSpec>(json!({"ray": ray})).unwrap().ray_version()
        };
        assert_eq!(version("rayproject/ray:2.46.0-py311-gpu"), Some((2, 46)));
        assert_eq!(version("localhost:5000/ray:2.52.1@sha256:00"), Some((2, 52)));
        for unknown in ["localhost:5000/ray", "rayproject/ray:nightly", "train:v3", "train:latest"] {
            assert_eq!(version(unknown), None, "{unknown}");
        }
    }
}
