//! `role`: manages roles and their permissions.

use holdfast_api::proto::{authpb, etcdserverpb as pb};
use holdfast_client::keys::prefix_end;

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, FlagSpec, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{HeaderOnly, PermissionRevoked, RoleGot};

pub static SPEC: Spec = Spec::holder(
    "role <subcommand>",
    "Manages roles and their permissions",
    &[&ADD, &DELETE, &GET, &LIST, &GRANT, &REVOKE],
)
.group(Group::Authentication);

const PREFIX: Flag<bool> = Flag::bool("prefix", "select all keys that start with <key>");
const FROM_KEY: Flag<bool> = Flag::bool("from-key", "select <key> and all keys that sort after it");

const RANGE: &[FlagSpec] = &[PREFIX.spec, FROM_KEY.spec];

static ADD: Spec =
    Spec::leaf("add <role>", "Creates a role without permissions", |parsed| Box::pin(add(parsed)));
static DELETE: Spec = Spec::leaf("delete <role>", "Deletes a role", |parsed| Box::pin(delete(parsed)));
static GET: Spec =
    Spec::leaf("get <role>", "Shows the permissions of a role", |parsed| Box::pin(get(parsed)));
static LIST: Spec = Spec::leaf("list", "Lists all roles", |parsed| Box::pin(list(parsed)));
static GRANT: Spec = Spec::leaf(
    "grant-permission <role> <read|write|readwrite> <key> [range_end]",
    "Grants a role access to a key or a range of keys",
    |parsed| Box::pin(grant(parsed)),
)
.long(
    "Grants a role access to a key or a range of keys.

With range_end, the range is from key up to, but not including, range_end.",
)
.flags(RANGE);
static REVOKE: Spec = Spec::leaf(
    "revoke-permission <role> <key> [range_end]",
    "Revokes a role's access to a key or a range of keys",
    |parsed| Box::pin(revoke(parsed)),
)
.long(
    "Revokes a role's access to a key or a range of keys.

The key or range must be exactly the one that was granted.",
)
.flags(RANGE);

fn one_argument(parsed: &ParsedArgs, command: &str) -> Result<String, Exit> {
    match parsed.texts().as_slice() {
        [word] => Ok(word.clone()),
        _ => Err(Exit::arguments(format!("role {command} command requires role name as its argument"))),
    }
}

async fn add(parsed: &ParsedArgs) -> CommandResult {
    let name = one_argument(parsed, "add")?;
    let (client, printer) = parsed.connect().await?;
    let text = format!("Role {name} created");
    let header = client.role_add(pb::AuthRoleAddRequest { name }).await?.header;
    printer.print(&HeaderOnly { text, header })
}

async fn delete(parsed: &ParsedArgs) -> CommandResult {
    let role = one_argument(parsed, "delete")?;
    let (client, printer) = parsed.connect().await?;
    let text = format!("Role {role} deleted");
    let header = client.role_delete(pb::AuthRoleDeleteRequest { role }).await?.header;
    printer.print(&HeaderOnly { text, header })
}

async fn get(parsed: &ParsedArgs) -> CommandResult {
    let role = one_argument(parsed, "get")?;
    let (client, printer) = parsed.connect().await?;
    let response = client.role_get(pb::AuthRoleGetRequest { role: role.clone() }).await?;
    printer.print(&RoleGot { role: &role, response })
}

async fn list(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.os_arguments().is_empty() {
        return Err(Exit::arguments("role list command requires no arguments"));
    }
    let (client, printer) = parsed.connect().await?;
    printer.print(&client.role_list(pb::AuthRoleListRequest {}).await?)
}

async fn grant(parsed: &ParsedArgs) -> CommandResult {
    let texts = parsed.texts();
    let words = parsed.words();
    let [role, kind, ..] = texts.as_slice() else { return Err(Exit::arguments(GRANT_NEEDS)) };
    if words.len() < 3 {
        return Err(Exit::arguments(GRANT_NEEDS));
    }
    let kind = permission_type(kind)?;
    let (key, range_end) = range(parsed, &words[2..])?;
    let permission =
        authpb::Permission { perm_type: kind.into(), key: key.into(), range_end: range_end.into() };
    let (client, printer) = parsed.connect().await?;
    let request = pb::AuthRoleGrantPermissionRequest { name: role.clone(), perm: Some(permission) };
    let header = client.role_grant_permission(request).await?.header;
    printer.print(&HeaderOnly { text: format!("Role {role} updated"), header })
}

const GRANT_NEEDS: &str =
    "role grant command requires role name, permission type, and key [endkey] as its argument";

/// Parses a type of permission. Source: etcd 3.7.4 client/v3/auth.go (StrToPermissionType).
fn permission_type(text: &str) -> Result<authpb::permission::Type, Exit> {
    use authpb::permission::Type;
    match text.to_uppercase().as_str() {
        "READ" => Ok(Type::Read),
        "WRITE" => Ok(Type::Write),
        "READWRITE" => Ok(Type::Readwrite),
        _ => Err(Exit::arguments(format!("invalid permission type: {text}"))),
    }
}

async fn revoke(parsed: &ParsedArgs) -> CommandResult {
    let texts = parsed.texts();
    let words = parsed.words();
    if words.len() < 2 {
        let text = "role revoke-permission command requires role name and key [endkey] as its argument";
        return Err(Exit::arguments(text));
    }
    let (key, range_end) = range(parsed, &words[1..])?;
    let (client, printer) = parsed.connect().await?;
    let request = pb::AuthRoleRevokePermissionRequest {
        role: texts[0].clone(),
        key: key.into(),
        range_end: range_end.clone().into(),
    };
    let header = client.role_revoke_permission(request).await?.header;
    printer.print(&PermissionRevoked { role: &texts[0], key: &words[1], range_end: &range_end, header })
}

/// The start and end of the range for a permission.
fn range(parsed: &ParsedArgs, words: &[Vec<u8>]) -> Result<(Vec<u8>, Vec<u8>), Exit> {
    let prefix = parsed.get(PREFIX);
    let from_key = parsed.get(FROM_KEY);
    let both = || Exit::arguments("--from-key and --prefix flags are mutually exclusive");
    let key = words[0].clone();
    if key.is_empty() {
        if prefix && from_key {
            return Err(both());
        }
        // Permissions apply to intervals, which cannot start with the empty key.
        return Ok((vec![0], if prefix || from_key { vec![0] } else { Vec::new() }));
    }
    let end = match words.get(1) {
        None if prefix && from_key => return Err(both()),
        None if prefix => prefix_end(&key),
        None if from_key => vec![0],
        None => Vec::new(),
        Some(_) if prefix => return Err(Exit::arguments("unexpected endkey argument with --prefix flag")),
        Some(_) if from_key => {
            return Err(Exit::arguments("unexpected endkey argument with --from-key flag"));
        }
        Some(end) => end.clone(),
    };
    Ok((key, end))
}
