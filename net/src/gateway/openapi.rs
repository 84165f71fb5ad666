//! Generates `docs/openapi.json`, the description of the gateway's routes for OpenAPI tools, from the descriptors.
//!
//! To write the file: `UPDATE=1 cargo test -p holdfast-net openapi`.

use std::collections::BTreeMap;

use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value, json};

use super::json::{Method, methods};
use super::routes::ROUTES;

const ABOUT: &str = "etcd's v3 API as JSON over HTTP. Responses omit fields that are zero, false or empty. Bytes are \
                     encoded in base64. 64-bit numbers are strings; requests may also contain them as numbers. If \
                     authentication is enabled, requests need the token from /v3/auth/authenticate in the header \
                     Authorization.";

/// The schemas of all types in requests and responses, by name.
#[derive(Default)]
struct Schemas(BTreeMap<String, Value>);

impl Schemas {
    /// Returns a reference to the schema of a message, and adds the schema if it does not exist yet.
    fn refer(&mut self, message: &MessageDescriptor) -> Value {
        let name = message.full_name();
        if !self.0.contains_key(name) {
            // Transactions contain transactions, so the name is added before the fields are visited.
            self.0.insert(name.to_owned(), Value::Null);
            let fields = message.fields().map(|field| (field.name().to_owned(), self.field(&field)));
            let properties: Map<String, Value> = fields.collect();
            let mut schema = json!({ "type": "object", "properties": properties });
            if let Some(about) = comment(&message.parent_file(), message.path()) {
                schema["description"] = about.into();
            }
            self.0.insert(name.to_owned(), schema);
        }
        json!({ "$ref": format!("#/components/schemas/{name}") })
    }

    fn field(&mut self, field: &FieldDescriptor) -> Value {
        let schema = match field.kind() {
            Kind::Message(message) => self.refer(&message),
            Kind::Enum(names) => self.refer_enum(&names),
            Kind::Bytes => json!({ "type": "string", "format": "byte" }),
            Kind::String => json!({ "type": "string" }),
            Kind::Bool => json!({ "type": "boolean" }),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => json!({ "type": "string", "format": "int64" }),
            Kind::Uint64 | Kind::Fixed64 => json!({ "type": "string", "format": "uint64" }),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => json!({ "type": "integer", "format": "int32" }),
            Kind::Uint32 | Kind::Fixed32 => json!({ "type": "integer", "format": "uint32" }),
            Kind::Double | Kind::Float => json!({ "type": "number" }),
        };
        if field.is_list() { json!({ "type": "array", "items": schema }) } else { schema }
    }

    fn refer_enum(&mut self, names: &EnumDescriptor) -> Value {
        let values: Vec<String> = names.values().map(|value| value.name().to_owned()).collect();
        let schema = json!({ "type": "string", "enum": values, "default": names.default_value().name() });
        self.0.insert(names.full_name().to_owned(), schema);
        json!({ "$ref": format!("#/components/schemas/{}", names.full_name()) })
    }
}

/// The comment above an item in its `.proto` file.
fn comment(file: &FileDescriptor, path: &[i32]) -> Option<String> {
    let source = file.file_descriptor_proto().source_code_info.as_ref()?;
    let above = source.location.iter().find(|location| location.path == path)?.leading_comments.as_deref()?;
    Some(above.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn operation(route: &str, method: &Method, schemas: &mut Schemas) -> Value {
    let call = method.path.trim_start_matches('/');
    let (service, _) = call.split_once('/').expect("a path has a service and a method");
    let request = schemas.refer(&method.input);
    let reply = schemas.refer(&method.output);
    let content = |schema: Value| json!({ "application/json": { "schema": schema } });
    let mut operation = json!({
        "tags": [service],
        "summary": call,
        "operationId": route.trim_start_matches("/v3/").replace('/', "_"),
        "requestBody": { "required": true, "content": content(request) },
        "responses": {
            "200": { "description": "The response.", "content": content(reply.clone()) },
            "default": { "$ref": "#/components/responses/refusal" },
        },
    });
    if method.is_server_streaming {
        let line =
            json!({ "type": "object", "properties": { "result": reply, "error": { "$ref": REFUSAL } } });
        operation["responses"]["200"] = json!({
            "description": "One line for each response. The last line may contain an error.",
            "content": content(line),
        });
    }
    if method.is_client_streaming {
        operation["description"] =
            "The body may contain any number of requests, one after the other, until the call ends. Over a websocket, \
             each message is a request."
                .into();
    }
    operation
}

const REFUSAL: &str = "#/components/schemas/refusal";

fn document() -> Value {
    let methods = methods();
    let mut schemas = Schemas::default();
    let mut paths = Map::new();
    let mut tags = BTreeMap::new();
    for (route, service, _) in ROUTES {
        let method = &methods[route];
        paths.insert((*route).to_owned(), json!({ "post": operation(route, method, &mut schemas) }));
        let pool = method.input.parent_pool();
        let found = pool.get_service_by_name(service).expect("every service of the routes exists");
        let about = comment(&found.parent_file(), found.path());
        tags.insert(*service, json!({ "name": service, "description": about.unwrap_or_default() }));
    }
    let refusal = json!({
        "type": "object",
        "properties": {
            "code": { "type": "integer", "description": "The gRPC status code." },
            "message": { "type": "string" },
        },
    });
    schemas.0.insert("refusal".to_owned(), refusal);
    let refused = json!({
        "description": "An error.",
        "content": { "application/json": { "schema": { "$ref": REFUSAL } } },
    });
    json!({
        "openapi": "3.0.3",
        "info": { "title": "etcd v3", "version": "3.7.4", "description": ABOUT },
        "tags": tags.into_values().collect::<Vec<_>>(),
        "paths": paths,
        "components": { "schemas": schemas.0, "responses": { "refusal": refused } },
    })
}

#[test]
fn openapi_document_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/openapi.json");
    let generated = serde_json::to_string_pretty(&document()).expect("JSON values can be written") + "\n";
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &generated).expect("the file is writable");
    }
    let stored = std::fs::read_to_string(path).expect("the file is in the repository");
    assert!(stored == generated, "docs/openapi.json is not up to date: run this test with UPDATE=1");
}
