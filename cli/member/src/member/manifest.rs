//! Renders the chart in `deploy/chart`, which makes a Kubernetes cluster a member.
//!
//! The templates use only value substitution, a few conditions and loops, and the helpers that [`pods`] reimplements,
//! so that Helm and this program produce the same output. Templates that only Helm needs are left out.

mod pods;

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;

use fluvial_client::args::join_token;

/// The label with the Pod Security level that a namespace enforces.
pub(super) const POD_SECURITY_LABEL: &str = "pod-security.kubernetes.io/enforce";
/// The chart's templates. CRDs are generated from the kinds instead.
const TEMPLATES: [&str; 5] = [
    include_str!("../../../../deploy/chart/templates/cluster.yaml"),
    include_str!("../../../../deploy/chart/templates/access.yaml"),
    include_str!("../../../../deploy/chart/templates/roles.yaml"),
    include_str!("../../../../deploy/chart/templates/member.yaml"),
    include_str!("../../../../deploy/chart/templates/node.yaml"),
];
/// Optional templates. The first and last line of each are the condition around it.
const PROXY: &str = include_str!("../../../../deploy/chart/templates/proxy.yaml");
const PUBLIC: &str = include_str!("../../../../deploy/chart/templates/public-service.yaml");
const READ_ALL: &str = include_str!("../../../../deploy/chart/templates/read-all.yaml");
/// The markers around the parts of a template that are rendered only if engines are enabled.
const IF_ENGINES: &str = "\n{{- if .Values.engines }}";
const END: &str = "\n{{- end }}";
/// The template with the permissions for Kueue's admission check, and the line that opens its condition.
const KUEUE: (&str, &str) =
    (include_str!("../../../../deploy/chart/templates/kueue.yaml"), "\n{{- if .Values.kueue }}");
/// The loop in a template that adds the user's labels to the pods.
const POD_LABELS: &str = "
        {{- range $key, $value := .Values.podLabels }}
        {{ $key | quote }}: {{ $value | quote }}
        {{- end }}";

/// The line in a template that adds further variables to a container's `env`.
const ENV: &str = "\n            {{- include \"fluvial.env\" . }}";

/// The default image name.
pub(super) const IMAGE: &str = concat!("fluvial:", env!("CARGO_PKG_VERSION"));

#[derive(Debug, Args)]
pub struct Options {
    /// A hub, https://HOST:PORT.
    #[arg(long)]
    pub(super) hub: String,
    /// A join token from `fluvial token create`.
    #[arg(long, env = "FLUVIAL_TOKEN", hide_env_values = true, value_parser = join_token)]
    #[arg(required_unless_present = "hub_pin", default_value = "", hide_default_value = true)]
    pub(super) token: String,
    /// Kubernetes only: register with the agent's service account instead of a token, at the hub with this pin (`fluvial
    /// hub pin`).
    #[arg(long, value_name = "PIN")]
    hub_pin: Option<String>,
    /// The cluster's name: the one to ask for, or to expect of a single-use token.
    #[arg(long)]
    pub(super) cluster: Option<String>,
    /// Kubernetes only: the agent image, with this program as its entrypoint.
    #[arg(long, default_value = IMAGE)]
    image: String,
    /// Kubernetes only: the agent's namespace.
    #[arg(long, default_value = "fluvial-system")]
    pub(super) namespace: String,
    /// Kubernetes only: the kubelet's root directory.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/kubelet")]
    kubelet: String,
    /// Kubernetes only: the host directory for each node's identity and cache.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/fluvial")]
    folder: String,
    /// Kubernetes only: each node's cache tier, as for `node run --tier`. Defaults to an SSD tier in --folder.
    #[arg(long, value_name = "MEDIUM=DIR[:BYTES[:HIGH-LOW]]")]
    cache: Option<String>,
    /// Kubernetes only: the host directory that datasets may use through `local://`. It is only read.
    #[arg(long, value_name = "DIR", default_value = "/var/lib/fluvial/local")]
    local: String,
    /// Kubernetes only: let an existing Fluid keep serving its Datasets, and register them with the hub.
    #[arg(long)]
    pub(super) adopt: bool,
    /// Kubernetes only: let the agent act as an admission check of Kueue, which holds jobs until their datasets are cached.
    #[arg(long, conflicts_with = "adopt")]
    kueue: bool,
    /// Kubernetes only: serve datasets as a read-only S3 endpoint, which clients reach at this URL, such as
    /// `http://fluvial-member.fluvial-system.svc:7464`.
    #[arg(long, value_name = "URL", value_parser = super::s3::endpoint_url)]
    s3_url: Option<String>,
    /// Kubernetes only: expose the agent with a load balancer, which the agents of other clusters reach at this address.
    #[arg(long, value_name = "HOST:PORT", value_parser = super::parse::public_address)]
    public_address: Option<String>,
    /// Kubernetes only: let runtimes start juicefs, alluxio or vineyard from this image. ENGINE.master names another
    /// image for the master, such as Vineyard's etcd.
    #[arg(long, value_name = "ENGINE=IMAGE", value_parser = super::parse::label)]
    engine_image: Vec<(String, String)>,
    /// Kubernetes only: let runtimes start the cluster's ThinRuntimeProfiles and CacheRuntimeClasses.
    #[arg(long)]
    engine_profiles: bool,
    /// Kubernetes only: a Secret in the agent's namespace for pulling the images of the agent and the engines.
    #[arg(long, value_name = "NAME")]
    image_pull_secret: Vec<String>,
    /// Kubernetes only: let the agent read the Secrets and pod logs of all namespaces, without `member grants`.
    #[arg(long)]
    read_all_secrets: bool,
    /// Kubernetes only: the priority class of the agent's and engines' pods. The default shields them from the OOM killer.
    #[arg(long, value_name = "NAME", default_value = "system-node-critical")]
    priority_class: String,
    /// Kubernetes only: the CPU that each of the agent's pods requests.
    #[arg(long, value_name = "QUANTITY", default_value = "100m")]
    cpu_request: String,
    /// Kubernetes only: the memory that each of the agent's pods requests.
    #[arg(long, value_name = "QUANTITY", default_value = "256Mi")]
    memory_request: String,
    /// Kubernetes only: the CPU limit of each of the agent's pods. Default: none.
    #[arg(long, value_name = "QUANTITY")]
    cpu_limit: Option<String>,
    /// Kubernetes only: the memory limit of each of the agent's pods; an agent plans for 640Mi. Default: none.
    #[arg(long, value_name = "QUANTITY")]
    memory_limit: Option<String>,
    /// Kubernetes only: an annotation of the agents' service accounts, such as eks.amazonaws.com/role-arn=ARN.
    #[arg(long, value_name = "KEY=VALUE", value_parser = super::parse::label)]
    service_account_annotation: Vec<(String, String)>,
    /// Kubernetes only: a label of the agents' pods, such as azure.workload.identity/use=true.
    #[arg(long, value_name = "KEY=VALUE", value_parser = super::parse::label)]
    pod_label: Vec<(String, String)>,
    #[command(flatten)]
    pods: pods::Options,
}

impl Options {
    /// Checks the options, and renders all objects of the chart as one YAML stream, with the namespace and CRDs first.
    pub(super) fn render(&self) -> Result<String> {
        if let Some(cache) = &self.cache {
            super::parse::tier(cache).map_err(anyhow::Error::msg)?;
        }
        for (option, folder) in [("--kubelet", &self.kubelet), ("--folder", &self.folder), ("--local", &self.local)] {
            if !folder.starts_with('/') {
                bail!("{option} {folder} must be an absolute path on the nodes");
            }
        }
        // Validate the engine options here, with the parser that the agent will use.
        self.engines().to_string().parse::<fluvial_operator::engines::Config>().map_err(anyhow::Error::msg)?;
        let namespace = json!({
            "apiVersion": "v1", "kind": "Namespace",
            "metadata": { "name": self.namespace, "labels": { POD_SECURITY_LABEL: "privileged" } },
        });
        let mut documents = vec![serde_yaml_ng::to_string(&namespace)?];
        documents.extend(fluvial_operator::crd::files()?.into_iter().map(|file| file.yaml));

        // Format the user's pod labels as the chart's loop would.
        let mut labels = String::new();
        for (key, value) in BTreeMap::from_iter(self.pod_label.clone()) {
            if ["app.kubernetes.io/name", "app.kubernetes.io/part-of"].contains(&key.as_str()) {
                bail!("--pod-label {key}: Fluvial sets this label itself");
            }
            labels += &format!("\n        {}: {}", json!(key), json!(value));
        }

        // `fill_in` knows neither loops nor multi-line helpers. So cut each template at the label loop and at the `env`
        // helper, fill in the parts, and join them with the rendered text.
        for template in TEMPLATES {
            let with_env = |part: &str| {
                let parts = part.split(ENV).map(|part| self.fill_in(part)).collect::<Result<Vec<_>>>()?;
                Ok(parts.join(&self.pods.env()))
            };
            let parts =
                self.resolve_engine_conditions(template).split(POD_LABELS).map(with_env).collect::<Result<Vec<_>>>()?;
            documents.push(parts.join(&labels));
        }

        // Add the optional templates, without the conditions around them.
        if self.kueue {
            let (template, condition) = KUEUE;
            documents.push(self.fill_in(&template.replace(condition, "").replace(END, ""))?);
        }
        let is_public = self.public_address.as_ref().is_some_and(|address| !address.is_empty());
        let optional = [(READ_ALL, self.read_all_secrets), (PROXY, self.pods.has_proxy()), (PUBLIC, is_public)];
        for (template, _) in optional.iter().filter(|(_, is_used)| *is_used) {
            let lines = template.split_inclusive('\n').filter(|line| !line.starts_with("{{-"));
            documents.push(self.fill_in(&lines.collect::<String>())?);
        }
        Ok(documents.join("---\n"))
    }

    /// The chart's value `engines`, with its keys sorted as Helm does.
    fn engines(&self) -> serde_json::Value {
        let mut engines = json!({});
        for (name, image) in &self.engine_image {
            let (name, field) = name.strip_suffix(".master").map_or((&**name, "image"), |name| (name, "masterImage"));
            engines[name][field] = image.as_str().into();
        }
        if self.engine_profiles {
            engines["profiles"] = true.into();
        }
        engines.sort_all_objects();
        engines
    }

    /// Evaluates a template's `if .Values.engines` blocks: keeps their contents if any engine is enabled, and otherwise
    /// drops them.
    fn resolve_engine_conditions(&self, template: &str) -> String {
        if self.engine_profiles || !self.engine_image.is_empty() {
            return template.replace(IF_ENGINES, "").replace(END, "");
        }
        template.split(END).filter_map(|part| part.split(IF_ENGINES).next()).collect()
    }

    /// The text that Helm would produce for the template expression `name`, such as `.Values.hub`. `None` if the
    /// expression is unknown.
    fn value(&self, name: &str) -> Option<String> {
        Some(match name {
            ".Release.Namespace" => self.namespace.clone(),
            ".Values.hub" => self.hub.clone(),
            ".Values.token" => self.token.clone(),
            ".Values.hubPin" => self.hub_pin.clone().unwrap_or_default(),
            ".Values.clusterName" => self.cluster.clone().unwrap_or_default(),
            ".Values.image" | r#"include "fluvial.image" ."# => self.image.clone(),
            ".Values.kubelet" => self.kubelet.clone(),
            ".Values.folder" => self.folder.clone(),
            ".Values.engines" | "toJson .Values.engines" => self.engines().to_string(),
            r#"print .Values.folder "/engines""# => format!("{}/engines", self.folder),
            ".Values.serviceAccount.annotations" | "toJson .Values.serviceAccount.annotations" => {
                json!(BTreeMap::from_iter(self.service_account_annotation.clone())).to_string()
            }
            ".Values.local" => self.local.clone(),
            ".Values.s3Url" => self.s3_url.clone().unwrap_or_default(),
            ".Values.publicAddress" => self.public_address.clone().unwrap_or_default(),
            r#"last (splitList ":" .Values.publicAddress)"# => {
                self.public_address.as_ref()?.rsplit(':').next()?.to_owned()
            }
            "default dict .Values.publicAnnotations" => "{}".to_owned(),
            r#"include "fluvial.dataVolume" ."# => "{ name: data, emptyDir: {} }".to_owned(),
            ".Values.adopt" => self.adopt.to_string(),
            ".Values.kueue" => self.kueue.to_string(),
            ".Values.readAllSecrets" => if self.read_all_secrets { "true" } else { "auto" }.to_owned(),
            ".Values.imagePullSecrets" | "toJson .Values.imagePullSecrets" => self
                .image_pull_secret
                .iter()
                .map(|name| json!({ "name": name }))
                .collect::<serde_json::Value>()
                .to_string(),
            ".Values.priorityClass" | r#"include "fluvial.priorityClass" ."# => self.priority_class.clone(),
            ".Values.cpuRequest" => self.cpu_request.clone(),
            ".Values.memoryRequest" => self.memory_request.clone(),
            r#"include "fluvial.memberResources" ."# | r#"include "fluvial.nodeResources" ."# => {
                let limits = [("cpu", &self.cpu_limit), ("memory", &self.memory_limit)].into_iter();
                let limits: serde_json::Value =
                    limits.filter_map(|(name, limit)| Some((name, limit.clone()?))).collect();
                json!({ "requests": { "cpu": self.cpu_request, "memory": self.memory_request }, "limits": limits })
                    .to_string()
            }
            ".Values.tier" => self.cache.clone().unwrap_or_else(|| format!("SSD={}/cache", self.folder)),
            _ => return self.pods.value(name),
        })
    }

    /// Replaces the placeholders in a template: `{{ NAME | quote }}` for a string, and `{{ NAME | toJson }}` or
    /// `{{ NAME }}` for a value that is JSON already.
    fn fill_in(&self, template: &str) -> Result<String> {
        let mut parts = template.split("{{");
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let Some((action, text)) = part.split_once("}}") else { bail!("a template has an unclosed {{{{") };
            let value = match action.trim().split_once(" | ") {
                Some((name, "quote")) => self.value(name).map(|text| json!(text).to_string()),
                Some((name, "toJson")) => self.value(name),
                Some(_) => None,
                None => self.value(action.trim()),
            };
            let Some(value) = value else { bail!("a template has {{{{{action}}}}}, which is not a known value") };
            filled.push_str(&value);
            filled.push_str(text);
        }
        Ok(filled)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize as _;
    use serde_json::Value;

    use super::*;

    fn options() -> Options {
        Options {
            service_account_annotation: Vec::new(),
            pod_label: Vec::new(),
            pods: pods::Options::default(),
            hub: "https://hub:7461".to_owned(),
            token: "a \"token\"".to_owned(),
            hub_pin: None,
            cluster: None,
            image: IMAGE.to_owned(),
            namespace: "fluvial-system".to_owned(),
            adopt: false,
            kueue: false,
            engine_image: Vec::new(),
            engine_profiles: false,
            image_pull_secret: Vec::new(),
            read_all_secrets: false,
            kubelet: "/var/lib/kubelet".to_owned(),
            folder: "/var/lib/fluvial".to_owned(),
            local: "/var/lib/fluvial/local".to_owned(),
            cache: None,
            s3_url: None,
            public_address: None,
            priority_class: "system-node-critical".to_owned(),
            cpu_request: "100m".to_owned(),
            memory_request: "256Mi".to_owned(),
            cpu_limit: None,
            memory_limit: None,
        }
    }

    fn objects(yaml: &str) -> Vec<Value> {
        let documents = serde_yaml_ng::Deserializer::from_str(yaml);
        documents.map(|document| Value::deserialize(document).unwrap()).filter(|value| !value.is_null()).collect()
    }

    #[test]
    fn a_manifest_has_every_object_with_its_values() {
        let all = objects(&options().render().unwrap());
        let kinds = fluvial_operator::crd::kinds().count();
        let count = |kind: &str| all.iter().filter(|object| object["kind"] == kind).count();
        assert_eq!(all[0]["kind"], "Namespace");
        assert_eq!((count("CustomResourceDefinition"), count("Deployment"), count("DaemonSet")), (kinds, 1, 1));
        let secret = all.iter().find(|object| object["kind"] == "Secret").unwrap();
        assert_eq!(secret["stringData"]["token"], "a \"token\"");
        for object in &all {
            assert!(object["metadata"]["name"].is_string() && object["apiVersion"].is_string(), "{object}");
        }
    }

    #[test]
    fn the_agent_may_delete_the_definitions_that_are_installed_with_it() {
        let all = objects(&options().render().unwrap());
        let role = all.iter().find(|object| object["kind"] == "ClusterRole").unwrap();
        let deletes =
            |rule: &&Value| rule["resources"][0] == "customresourcedefinitions" && rule["verbs"][0] == "delete";
        let names =
            role["rules"].as_array().unwrap().iter().find(deletes).unwrap()["resourceNames"].as_array().unwrap();
        for definition in all.iter().filter(|object| object["kind"] == "CustomResourceDefinition") {
            assert!(names.contains(&definition["metadata"]["name"]), "{}", definition["metadata"]["name"]);
        }
    }

    #[test]
    fn chart_defaults_match_the_option_defaults() {
        let values: Value = serde_yaml_ng::from_str(include_str!("../../../../deploy/chart/values.yaml")).unwrap();
        let options = Options { hub: String::new(), token: String::new(), ..options() };
        assert_eq!((&values["serviceAccount"], &values["podLabels"]), (&json!({ "annotations": {} }), &json!({})));
        // The tests that compare the output with Helm's cover the values that are not substituted.
        let substituted =
            values.as_object().unwrap().iter().filter(|(name, _)| options.value(&format!(".Values.{name}")).is_some());
        assert!(substituted.clone().count() > 15);
        for (name, value) in substituted {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            assert_eq!(options.value(&format!(".Values.{name}")), Some(value), "{name}");
        }
        let chart: Value = serde_yaml_ng::from_str(include_str!("../../../../deploy/chart/Chart.yaml")).unwrap();
        assert_eq!(chart["appVersion"], env!("CARGO_PKG_VERSION"));
    }

    #[test]
    fn invalid_options_and_templates_are_rejected() {
        for wrong in [
            Options { cache: Some("TAPE=/t".to_owned()), ..options() },
            Options { folder: "data".to_owned(), ..options() },
        ] {
            assert!(wrong.render().is_err(), "{wrong:?}");
        }
        assert!(options().fill_in("{{ if .Values.hub }}").is_err());
    }
}
