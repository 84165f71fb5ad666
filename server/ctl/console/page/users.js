// The view of users, roles and permissions.

/** @import { ViewProps } from "./parts.js" */

import { useAnswer } from "./ask.js";
import { number } from "./formats.js";
import { badge, button, card, form, go, loaded, name, note, row, table } from "./parts.js";

const { h } = preact;
const { useState } = preactHooks;

/** @param {ViewProps} props */
export function UsersView({ place: { user, key } }) {
  const all = useAnswer("users", {});
  const [submits, setSubmits] = useState(0);
  const fields = [
    { label: "User", name: "user", value: user, required: true },
    { label: "Key", name: "key", value: key, required: true },
  ];
  const submit = (/** @type {Record<string, string>} */ values) => {
    go("users", values);
    setSubmits(submits + 1);
  };
  return [
    card("May this user write this key?", null,
      form(fields, "Check", submit),
      user && key && h(Rights, { key: submits, user, path: key })),
    loaded(all, ({ is_enabled, users, roles, user_count, role_count }) => [
      !is_enabled && h("p", { class: "notice warn" }, "Authentication is off, so every client may do everything."),
      h("div", { class: "split" },
        card("Users", null,
          table(["User", "Roles"], users.map((it) => [name(it.name), badges(it.roles)]), "There are no users."),
          omitted(user_count - users.length)),
        card("Roles", button("Refresh", all.reload),
          table(["Role", "Permissions"], roles.map((it) => [name(it.name), permissions(it)]), "There are no roles."),
          omitted(role_count - roles.length))),
    ]),
  ];
}

/** @type {(roles: string[]) => Children} */
const badges = (roles) => (roles.length > 0 ? row(roles.map((role) => badge(name(role)))) : note("none"));

/** @type {(count: number) => Children} */
const omitted = (count) => count > 0 && note(`holdfastctl lists ${number(count)} more.`);

/** @param {Role} role */
function permissions(role) {
  if (role.name === "root") return "everything";
  const lines = role.permissions.map(({ right, scope, keys: [first, end] }) =>
    h("p", null, h("b", null, right), ` ${scope} `, first && name(first), end && [" up to, but without, ", name(end)]));
  return lines.length > 0 ? [lines, omitted(role.count - lines.length)] : note("none");
}

/** @param {{user: string, path: string}} props */
function Rights({ user, path }) {
  /** @type {(verb: string, roles: string[]) => Children} */
  const verdict = (verb, roles) => h("p", null,
    roles.length > 0 ? [badge("Yes", "good"), " The role ", name(roles[0])] : [badge("No", "bad"), " No role"],
    " lets ", name(user), ` ${verb} `, name(path), ".");
  return loaded(useAnswer("rights", { user, key: path }), ({ read, write, is_enabled }) => [
    !is_enabled && note("This will hold once authentication is on."),
    verdict("write", write),
    verdict("read", read),
  ]);
}
