//! Lists each service and its methods as a call of the macros in `src/services.rs` and `src/clients.rs`.

use heck::{ToSnakeCase as _, ToUpperCamelCase as _};
use prost_types::{FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto};

/// The services that get a wrapped client, because hubs and agents call them. The other services are called only by the
/// Raft store and by `join`.
const WITH_CLIENT: [&str; 7] =
    ["AgentService", "CopyService", "HubService", "NodeService", "ReadService", "RelayService", "ShareService"];

/// The services that agents call on each other only if they have the same protocol number.
const BETWEEN_AGENTS: [&str; 2] = ["CopyService", "RelayService"];

/// Generates a call of `service!` for each service.
pub fn services(descriptors: &FileDescriptorSet) -> String {
    // Each call names the service, its response stream types, and the signatures of its methods.
    let call = |(module, service): (&str, &ServiceDescriptorProto)| {
        let name = service.name();
        let snake_case = service.name().to_snake_case();
        let streams = service.method.iter().filter(|method| method.server_streaming());
        let streams: String = streams
            .map(|method| format!("{}Stream = {};", method.name(), message(module, method.output_type())))
            .collect();
        let signature = |method: &MethodDescriptorProto| {
            let input = streamed("tonic::Streaming", method.client_streaming(), module, method.input_type());
            let output = streamed("ResponseStream", method.server_streaming(), module, method.output_type());
            format!("{}({input}) -> {output};", method.name().to_snake_case())
        };
        let methods: String = service.method.iter().map(signature).collect();
        format!(
            "service!({snake_case}, {module}::{snake_case}_server::{{{name}, {name}Server}}, [{streams}], {methods});\n"
        )
    };
    all_services(descriptors).map(call).collect()
}

/// Generates a call of `client!` for each service in [`WITH_CLIENT`].
pub fn clients(descriptors: &FileDescriptorSet) -> String {
    let call = |(module, service): (&str, &ServiceDescriptorProto)| {
        let signature = |method: &MethodDescriptorProto| {
            let input = streamed("RequestStream", method.client_streaming(), module, method.input_type());
            let output = streamed("tonic::Streaming", method.server_streaming(), module, method.output_type());
            format!("{}({input}) -> {output};", method.name().to_snake_case())
        };
        let methods: String = service.method.iter().map(signature).collect();
        let name = service.name();
        let between_agents = BETWEEN_AGENTS.contains(&name);
        format!("client!({module}::{}_client::{name}Client, {between_agents}, {methods});\n", name.to_snake_case())
    };
    all_services(descriptors).filter(|(_, service)| WITH_CLIENT.contains(&service.name())).map(call).collect()
}

/// Each service, with the module that `lib.rs` includes its package in.
fn all_services(descriptors: &FileDescriptorSet) -> impl Iterator<Item = (&str, &ServiceDescriptorProto)> {
    descriptors.file.iter().flat_map(|file| {
        let module = match file.package() {
            "csi.v1" => "csi",
            "pluginregistration" => "registration",
            _ => "v1",
        };
        file.service.iter().map(move |service| (module, service))
    })
}

/// The Rust type of the message with this full name, such as `.fluvial.v1.Block`.
fn message(module: &str, name: &str) -> String {
    format!("crate::{module}::{}", name.rsplit('.').next().unwrap_or(name).to_upper_camel_case())
}

/// The Rust type of the message `name`. If `is_streamed`, it is wrapped in the generic type named by `stream`.
fn streamed(stream: &str, is_streamed: bool, module: &str, name: &str) -> String {
    if is_streamed { format!("{stream}<{}>", message(module, name)) } else { message(module, name) }
}
