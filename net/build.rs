//! Compiles `proto/` for the real transport and for the simulated one.

use std::io;
use std::path::PathBuf;

use heck::{ToSnakeCase, ToUpperCamelCase};
use protox::prost_reflect::prost_types::ServiceDescriptorProto;

const FILES: &[&str] = &[
    "auth.proto",
    "clients.proto",
    "election.proto",
    "health.proto",
    "journal.proto",
    "kv.proto",
    "lock.proto",
    "peer.proto",
    "rpc.proto",
];

fn main() -> io::Result<()> {
    let directory = PathBuf::from("proto");
    let files: Vec<PathBuf> = FILES.iter().map(|file| directory.join(file)).collect();
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let descriptors = out.join("descriptors.bin");
    let set = protox::compile(&files, [&directory]).map_err(io::Error::other)?;
    std::fs::write(&descriptors, prost::Message::encode_to_vec(&set))?;
    let services =
        set.file.iter().flat_map(|file| file.service.iter().map(|service| (file.package(), service)));
    let functions: String = services.map(|(package, service)| add_service(package, service)).collect();
    std::fs::write(out.join("add_services.rs"), format!("impl GrpcServices {{\n{functions}}}\n"))?;
    tonic_build::configure()
        .file_descriptor_set_path(&descriptors)
        .skip_protoc_run()
        .bytes(["."])
        // These types are written by hand, so that they share the node's memory instead of copying it.
        .extern_path(".mvccpb.KeyValue", "crate::wire::KeyValue")
        .extern_path(".etcdserverpb.WatchResponse", "crate::wire::WatchResponse")
        .compile_protos(&files, &[directory])
}

/// The source of the function of `listen::GrpcServices` that adds all methods of a service.
fn add_service(package: &str, service: &ServiceDescriptorProto) -> String {
    let module = if package == "grpc.health.v1" { "healthpb".to_owned() } else { package.replace('.', "::") };
    let (name, snake_name) = (service.name(), service.name().to_snake_case());
    let bound = format!("crate::proto::{module}::{snake_name}_server::{}", name.to_upper_camel_case());
    let mut source = format!("    pub fn add_{snake_name}<T: {bound}>(&mut self, service: T) {{\n");
    source += "        let service = &Arc::new(service);\n";
    for method in &service.method {
        let path = format!("/{package}.{name}/{}", method.name());
        let add = match (method.client_streaming(), method.server_streaming()) {
            (false, false) => "add_unary",
            (false, true) => "add_server_streaming",
            (true, true) => "add_bidirectional",
            (true, false) => panic!("{path}: a stream of requests with one response is not supported"),
        };
        let function = format!("|service, request| service.{}(request)", method.name().to_snake_case());
        source += &format!("        self.{add}({path:?}, service, {function});\n");
    }
    source + "    }\n"
}
