//! Generates the functions that add the methods of each service to a port, from the descriptors of `api/proto`.

use std::path::PathBuf;
use std::{env, fs, io};

use heck::{ToSnakeCase, ToUpperCamelCase};
use prost::Message;
use protox::prost_reflect::prost_types::{FileDescriptorSet, ServiceDescriptorProto};

fn main() -> io::Result<()> {
    let descriptors = env::var("DEP_HOLDFAST_API_DESCRIPTORS").expect("api/build.rs sets it");
    println!("cargo::rerun-if-changed={descriptors}");
    let set = FileDescriptorSet::decode(fs::read(descriptors)?.as_slice())?;
    let services =
        set.file.iter().flat_map(|file| file.service.iter().map(|service| (file.package(), service)));
    let functions: String = services.map(|(package, service)| add_service(package, service)).collect();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    fs::write(out.join("add_services.rs"), format!("impl GrpcServices {{\n{functions}}}\n"))
}

/// The source of the function of `listen::GrpcServices` that adds all methods of a service.
fn add_service(package: &str, service: &ServiceDescriptorProto) -> String {
    let module = if package == "grpc.health.v1" { "healthpb".to_owned() } else { package.replace('.', "::") };
    let name = service.name();
    let snake_name = service.name().to_snake_case();
    let bound = format!("holdfast_api::proto::{module}::{snake_name}_server::{}", name.to_upper_camel_case());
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
