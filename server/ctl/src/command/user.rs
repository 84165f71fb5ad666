//! `user`: manages users.

use holdfast_api::proto::{authpb, etcdserverpb as pb};

use crate::cli::parsed_args::ParsedArgs;
use crate::cli::spec::{Flag, Group, Spec};
use crate::exit::{CommandResult, Exit};
use crate::output::{HeaderOnly, RoleGot, UserGot, print_line};
use crate::terminal;

pub static SPEC: Spec = Spec::holder(
    "user <subcommand>",
    "Manages users and their roles",
    &[&ADD, &DELETE, &GET, &LIST, &PASSWD, &GRANT_ROLE, &REVOKE_ROLE],
)
.group(Group::Authentication);

const INTERACTIVE: Flag<bool> =
    Flag::bool_on("interactive", "prompt for the password; if false, read one word from standard input");

const NEW_USER_PASSWORD: Flag<String> = Flag::text("new-user-password", "", "password of the new user");
const NO_PASSWORD: Flag<bool> = Flag::bool(
    "no-password",
    "create a user that cannot log in with a password, for use with a client certificate",
);
const DETAIL: Flag<bool> = Flag::bool("detail", "also show the permissions of each role");

static ADD: Spec = Spec::leaf("add <user>[:password]", "Creates a user", |parsed| Box::pin(add(parsed)))
    .long(
        "Creates a user.

The command prompts for a password unless the argument or a flag provides one, or --no-password is set.",
    )
    .flags(&[INTERACTIVE.spec, NEW_USER_PASSWORD.spec, NO_PASSWORD.spec]);
static DELETE: Spec = Spec::leaf("delete <user>", "Deletes a user", |parsed| Box::pin(delete(parsed)));
static GET: Spec = Spec::leaf("get <user>", "Shows the roles of a user", |parsed| Box::pin(get(parsed)))
    .flags(&[DETAIL.spec]);
static LIST: Spec = Spec::leaf("list", "Lists all users", |parsed| Box::pin(list(parsed)));
static PASSWD: Spec =
    Spec::leaf("passwd <user>", "Changes the password of a user", |parsed| Box::pin(passwd(parsed)))
        .flags(&[INTERACTIVE.spec]);
static GRANT_ROLE: Spec =
    Spec::leaf("grant-role <user> <role>", "Grants a role to a user", |parsed| Box::pin(grant_role(parsed)));
static REVOKE_ROLE: Spec = Spec::leaf("revoke-role <user> <role>", "Revokes a role from a user", |parsed| {
    Box::pin(revoke_role(parsed))
});

fn one_argument(parsed: &ParsedArgs, command: &str) -> Result<String, Exit> {
    match parsed.texts().as_slice() {
        [word] => Ok(word.clone()),
        _ => Err(Exit::arguments(format!("user {command} command requires user name as its argument"))),
    }
}

/// Prompts for the password twice. With `--interactive=false` it is a line of standard input.
fn prompt_for_password(parsed: &ParsedArgs, user: &str) -> Result<String, Exit> {
    if !parsed.get(INTERACTIVE) {
        let line = terminal::read_line().map_err(Exit::error)?;
        return Ok(line.split_whitespace().next().unwrap_or_default().to_owned());
    }
    let ask = |prompt: &str| {
        terminal::prompt_hidden(prompt)
            .map_err(|why| Exit::arguments(format!("failed to ask password: {why}")))
    };
    let password = ask(&format!("Password of {user}: "))?;
    if password.is_empty() {
        return Err(Exit::arguments("empty password"));
    }
    if ask(&format!("Type password of {user} again for confirmation: "))? != password {
        return Err(Exit::arguments("given passwords are different"));
    }
    Ok(password)
}

async fn add(parsed: &ParsedArgs) -> CommandResult {
    let word = one_argument(parsed, "add")?;
    let empty = || Exit::arguments("empty user name is not allowed");
    if word.is_empty() {
        // The server treats a call with an empty name like one without a user, so that etcdctl repeats it until its
        // deadline.
        return Err(empty());
    }
    let no_password = parsed.get(NO_PASSWORD);
    let from_flag = parsed.get(NEW_USER_PASSWORD);
    let (name, password) = if no_password {
        (word, String::new())
    } else if !from_flag.is_empty() {
        (word, from_flag)
    } else if let Some((name, password)) = word.split_once(':') {
        if name.is_empty() {
            return Err(empty());
        }
        (name.to_owned(), password.to_owned())
    } else {
        let password = prompt_for_password(parsed, &word)?;
        (word, password)
    };
    let (client, printer) = parsed.connect().await?;
    let text = format!("User {name} created");
    let options = Some(authpb::UserAddOptions { no_password });
    let request = pb::AuthUserAddRequest { name, password, options, ..pb::AuthUserAddRequest::default() };
    let header = client.user_add(request).await?.header;
    printer.print(&HeaderOnly { text, header })
}

async fn delete(parsed: &ParsedArgs) -> CommandResult {
    let name = one_argument(parsed, "delete")?;
    let (client, printer) = parsed.connect().await?;
    let text = format!("User {name} deleted");
    let header = client.user_delete(pb::AuthUserDeleteRequest { name }).await?.header;
    printer.print(&HeaderOnly { text, header })
}

async fn get(parsed: &ParsedArgs) -> CommandResult {
    let name = one_argument(parsed, "get")?;
    let (client, printer) = parsed.connect().await?;
    let response = client.user_get(pb::AuthUserGetRequest { name: name.clone() }).await?;
    if !parsed.get(DETAIL) {
        return printer.print(&UserGot { user: &name, response });
    }
    printer.print_names(&format!("User: {name}"))?;
    for role in response.roles {
        print_line("")?;
        let response = client.role_get(pb::AuthRoleGetRequest { role: role.clone() }).await?;
        printer.print(&RoleGot { role: &role, response })?;
    }
    Ok(())
}

async fn list(parsed: &ParsedArgs) -> CommandResult {
    if !parsed.os_arguments().is_empty() {
        return Err(Exit::arguments("user list command requires no arguments"));
    }
    let (client, printer) = parsed.connect().await?;
    printer.print(&client.user_list(pb::AuthUserListRequest {}).await?)
}

async fn passwd(parsed: &ParsedArgs) -> CommandResult {
    let name = one_argument(parsed, "passwd")?;
    let password = prompt_for_password(parsed, &name)?;
    let (client, printer) = parsed.connect().await?;
    let request =
        pb::AuthUserChangePasswordRequest { name, password, ..pb::AuthUserChangePasswordRequest::default() };
    let header = client.user_change_password(request).await?.header;
    printer.print(&HeaderOnly { text: "Password updated".to_owned(), header })
}

async fn grant_role(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let [user, role] = words.as_slice() else {
        return Err(Exit::arguments("user grant command requires user name and role name as its argument"));
    };
    let (client, printer) = parsed.connect().await?;
    let text = format!("Role {role} is granted to user {user}");
    let request = pb::AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
    let header = client.user_grant_role(request).await?.header;
    printer.print(&HeaderOnly { text, header })
}

async fn revoke_role(parsed: &ParsedArgs) -> CommandResult {
    let words = parsed.texts();
    let [user, role] = words.as_slice() else {
        return Err(Exit::arguments("user revoke-role requires user name and role name as its argument"));
    };
    let (client, printer) = parsed.connect().await?;
    let text = format!("Role {role} is revoked from user {user}");
    let request = pb::AuthUserRevokeRoleRequest { name: user.clone(), role: role.clone() };
    let header = client.user_revoke_role(request).await?.header;
    printer.print(&HeaderOnly { text, header })
}
