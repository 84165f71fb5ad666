//! Masks the parts of a JSON gateway's response that may differ between servers.

use serde_json::Value;

/// Replaces the values of these fields with a star, at any depth.
pub fn mask(value: &mut Value, masked: &[&str]) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                if masked.contains(&name.as_str()) && !value.is_object() {
                    *value = Value::from("*");
                } else {
                    mask(value, masked)
                }
            }
        }
        Value::Array(values) => values.iter_mut().for_each(|value| mask(value, masked)),
        _ => {}
    }
}

/// Masks the message of an error for invalid JSON, which is the gateway's own and not etcd's.
pub fn mask_reason(value: &mut Value) {
    if value["code"] == 3
        && let Value::String(message) = &mut value["message"]
        && !message.starts_with("etcdserver: ")
    {
        *message = "*".to_owned();
    }
}
