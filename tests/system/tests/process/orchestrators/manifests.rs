//! Validates the files in `examples/deploy`, and reads their containers as the orchestrators do.
//!
//! Out of scope: the fields that only a scheduler or a container engine acts on.

use std::collections::BTreeMap;
use std::process::Command;

use aspen_testbed::output;
use serde_json::Value as Json;

use super::containers::{Container, Volume};
use crate::process::server::{require, require_program};

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/deploy");
const TOOLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/deploy-tools/bin");

/// The oldest version of Kubernetes that the README names, and the latest.
const KUBERNETES_VERSIONS: [&str; 2] = ["1.33", "1.37"];

/// The Kubernetes objects, including those that the operator creates.
pub struct Kubernetes(Vec<Json>);

pub struct Compose(Json);

impl Kubernetes {
    pub fn load() -> Kubernetes {
        let mut objects = vec![];
        let files = ["cluster", "backup", "app"].map(|it| format!("{DEPLOY}/kubernetes/{it}.yaml"));
        for file in &files {
            objects.extend(documents(file));
        }
        for version in KUBERNETES_VERSIONS {
            let mut validate = Command::new(format!("{TOOLS}/kubernetes-validate"));
            let report = output(validate.args(["--strict", "-k", version]).args(&files)).unwrap();
            // A kind without a schema causes only a warning.
            assert_eq!(report.matches(" passed ").count(), objects.len(), "{report}");
        }
        Kubernetes(objects)
    }

    /// Adds a Secret or a ConfigMap with one key.
    pub fn create(&mut self, kind: &str, name: &str, key: &str, value: &str) {
        let metadata = serde_json::json!({ "name": name });
        self.0.push(
            serde_json::json!({ "kind": kind, "metadata": metadata, "data": { key: value } }),
        );
    }

    #[track_caller]
    pub fn get(&self, kind: &str, name: &str) -> &Json {
        let is_wanted =
            |object: &&Json| object["kind"] == kind && object["metadata"]["name"] == name;
        self.0.iter().find(is_wanted).unwrap_or_else(|| panic!("there is no {kind} {name}"))
    }

    /// Returns a container of the pod `pod`, which has this specification.
    pub fn container(&self, pod: &str, spec: &Json, name: &str) -> Container {
        let mut all = list(&spec["containers"]).iter().chain(list(&spec["initContainers"]));
        let source = all.find(|container| container["name"] == name).unwrap();
        let mut container = Container::of_image(text(&source["image"]));

        for from in list(&source["envFrom"]) {
            container.env.extend(self.data("ConfigMap", &from["configMapRef"]["name"]));
        }
        for variable in list(&source["env"]) {
            let value = self.value(pod, variable, &container.env);
            container.env.insert(text(&variable["name"]).into(), value);
        }

        if source["command"].is_array() {
            container.command = words(&source["command"]);
        }
        container.command.extend(words(&source["args"]));
        for word in &mut container.command {
            *word = expand(word, &container.env);
        }

        for mount in list(&source["volumeMounts"]) {
            let path = text(&mount["mountPath"]);
            let volume = list(&spec["volumes"]).iter().find(|it| it["name"] == mount["name"]);
            match volume {
                Some(volume) if volume["secret"].is_object() => {
                    for (key, value) in self.data("Secret", &volume["secret"]["secretName"]) {
                        container.volumes.push((format!("{path}/{key}"), Volume::File(value)));
                    }
                }
                Some(volume) => {
                    let claim = text(&volume["persistentVolumeClaim"]["claimName"]);
                    self.get("PersistentVolumeClaim", claim);
                    container.volumes.push((path.into(), Volume::Named(claim.into())));
                }
                // A StatefulSet makes a claim for each pod.
                None => {
                    let claim = format!("{}-{pod}", text(&mount["name"]));
                    container.volumes.push((path.into(), Volume::Named(claim)));
                }
            }
        }

        container.liveness = words(&source["livenessProbe"]["exec"]["command"]);
        container.readiness = words(&source["readinessProbe"]["exec"]["command"]);
        container
    }

    fn value(&self, pod: &str, variable: &Json, env: &BTreeMap<String, String>) -> String {
        let from = &variable["valueFrom"];
        for (field, kind) in [("configMapKeyRef", "ConfigMap"), ("secretKeyRef", "Secret")] {
            if from[field].is_object() {
                return self.data(kind, &from[field]["name"])[text(&from[field]["key"])].clone();
            }
        }
        if from["fieldRef"]["fieldPath"] == "metadata.name" {
            return pod.into();
        }
        expand(text(&variable["value"]), env)
    }

    fn data(&self, kind: &str, name: &Json) -> BTreeMap<String, String> {
        serde_json::from_value(self.get(kind, text(name))["data"].clone()).unwrap()
    }
}

impl Compose {
    pub fn load() -> Compose {
        require_program("docker-compose");
        let file = format!("{DEPLOY}/compose.yaml");
        output(Command::new("docker-compose").args(["-f", &file, "config", "--quiet"])).unwrap();
        Compose(documents(&file).remove(0))
    }

    /// Returns a service's container. `files` has the contents of the files that secrets name.
    pub fn container(&self, service: &str, files: &BTreeMap<&str, String>) -> Container {
        let source = &self.0["services"][service];
        let mut container = Container::of_image(text(&source["image"]));
        let env: BTreeMap<String, String> =
            serde_json::from_value(source["environment"].clone()).unwrap();
        container.env.extend(env);

        if source["entrypoint"].is_array() {
            container.command = words(&source["entrypoint"]);
        }
        let arguments = words(&source["command"]).into_iter();
        container.command.extend(arguments.map(|word| word.replace("$$", "$")));

        for volume in words(&source["volumes"]) {
            let (name, path) = volume.split_once(':').unwrap();
            container.volumes.push((path.into(), Volume::Named(name.into())));
        }
        for secret in words(&source["secrets"]) {
            let contents = files[text(&self.0["secrets"][&secret]["file"])].clone();
            container.volumes.push((format!("/run/secrets/{secret}"), Volume::File(contents)));
        }

        // The first word is CMD.
        container.readiness = words(&source["healthcheck"]["test"]).into_iter().skip(1).collect();
        container
    }
}

/// Returns the documents in a YAML file.
fn documents(file: &str) -> Vec<Json> {
    require(std::path::Path::new(TOOLS).exists(), "kubernetes-validate");
    let script =
        "import json, sys, yaml; json.dump([*yaml.safe_load_all(open(sys.argv[1]))], sys.stdout)";
    let json = output(Command::new(format!("{TOOLS}/python")).args(["-c", script, file])).unwrap();
    serde_json::from_str(&json).unwrap()
}

/// Expands `$(NAME)` and `$$`, as Kubernetes does.
fn expand(word: &str, env: &BTreeMap<String, String>) -> String {
    let mut parts = vec![];
    for part in word.split("$$") {
        let mut part = part.to_string();
        for (name, value) in env {
            part = part.replace(&format!("$({name})"), value);
        }
        parts.push(part);
    }
    parts.join("$")
}

#[track_caller]
pub fn text(value: &Json) -> &str {
    value.as_str().unwrap()
}

fn list(value: &Json) -> &[Json] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn words(value: &Json) -> Vec<String> {
    list(value).iter().map(|word| text(word).into()).collect()
}
