// The view of the keys: the tree, the selected key, and its editor.

/** @import { ViewProps } from "./parts.js" */

import { Failure, ask, useAction, useAnswer } from "./ask.js";
import { decode, visible } from "./formats.js";
import { explanation } from "./incidents.js";
import {
  Dialog, address, button, card, facts, form, go, leaseLink, loaded, name, note, notice, row, stamped, warning,
} from "./parts.js";
import { Prefix } from "./prefix.js";
import { Tree } from "./tree.js";
import { Value } from "./value.js";

const { h } = preact;
const { useState } = preactHooks;

/**
 * A change that the user has begun. `found` is the key as the user saw it then.
 * @typedef {{verb: "Create" | "Save" | "Delete", path: string, found?: KeyValue}} Edit
 */

/** @param {ViewProps} props */
export function KeysView({ place, settings }) {
  const { prefix = "", key, folder = prefix } = place;
  const [refreshes, setRefreshes] = useState(0);
  const [edit, setEdit] = useState(/** @type {Edit | null} */ (null));
  const refresh = () => setRefreshes(refreshes + 1);
  const select = (/** @type {FolderEntry} */ { path, key_count }) =>
    go("keys", { prefix, [key_count === null ? "key" : "folder"]: path });
  const end = (/** @type {string | undefined} */ changed) => {
    setEdit(null);
    if (!changed) return;
    refresh();
    go("keys", { prefix, key: changed });
  };
  const parent = key?.slice(0, key.lastIndexOf("/") + 1) ?? folder;
  const tools = [
    settings.may_write && button("New key", () => setEdit({ verb: "Create", path: parent })),
    button("Refresh", refresh),
  ];
  return h("div", { class: "split ragged" },
    card("Keys", tools,
      form([{ label: "Prefix", name: "prefix", value: prefix, placeholder: "all keys" }], "Show",
        (to) => go("keys", to)),
      h(Tree, { prefix, selected: key ?? folder, select, refreshes })),
    key
      ? h(Key, { key: `${refreshes} ${key}`, path: key, begin: settings.may_write ? setEdit : undefined })
      : h(Prefix, { key: folder, prefix: folder }),
    edit && h(Editor, { ...edit, end }));
}

/** @param {{path: string, begin?: (edit: Edit) => void}} props */
function Key({ path, begin }) {
  const loading = useAnswer("key", { key: path, revision: 0 }, { everyMs: 1000, onWrites: true });
  const found = loading.answer?.found;
  const tools = [
    h("a", { class: "button", href: address("time", { key: path }) }, "History"),
    begin && found && [
      button("Edit", () => begin({ verb: "Save", path, found })),
      button("Delete", () => begin({ verb: "Delete", path, found })),
    ],
  ];
  return card(name(path), tools, loaded(loading, () => (found
    ? [
      facts([
        ["Version", found.version],
        ["Changed at revision", found.mod_revision],
        ["Created at revision", found.create_revision],
        ["Lease", found.lease ? leaseLink(found.lease) : "none"],
      ]),
      found.stamp && note("Last change: ", stamped(found.stamp), ". ", loading.answer?.stamps_note),
      h(Value, { found }),
    ]
    : [note("This key does not exist."), h(WhyGone, { path })])));
}

/** @param {{path: string}} props */
function WhyGone({ path }) {
  return loaded(useAnswer("why_key", { key: path }), explanation);
}

/** @param {Edit & {end: (changed?: string) => void}} props */
function Editor({ verb, path, found, end }) {
  const [{ text, isText }] = useState(() => decode(found?.value ?? ""));
  const [key, setKey] = useState(path);
  const [value, setValue] = useState(text);
  const action = useAction();
  // A text field would hide or change such bytes, for instance carriage returns.
  const isPossible = verb !== "Save" || (isText && visible(text) === text);
  const write = async () => {
    const fields = { key, mod_revision: found?.mod_revision ?? 0, digest: found?.digest };
    const { succeeded } = await (verb === "Delete"
      ? ask("delete", { ...fields, with_lease: Boolean(found?.lease) })
      : ask("put", { ...fields, value }));
    const why = found
      ? "Another client has changed this key in the meantime, or the cluster is another one."
      : "This key exists already.";
    if (!succeeded) throw new Failure({ error: `${why} Nothing was written.`, advice: "" });
    end(key);
  };
  /** @type {(set: (text: string) => void) => (event: {currentTarget: {value: string}}) => void} */
  const typed = (set) => (event) => set(event.currentTarget.value);
  const title = { Create: "New key", Save: ["Edit ", name(path)], Delete: ["Delete ", name(path), "?"] }[verb];
  return h(Dialog, { title, onClose: () => end() },
    found?.lease && isPossible && warning(leaseWarning(found, verb === "Delete")),
    verb === "Create" && h("label", null, "Key", h("input", { value: key, spellcheck: false, onInput: typed(setKey) })),
    verb !== "Delete" && isPossible &&
      h("label", null, "Value", h("textarea", { value, rows: 14, spellcheck: false, onInput: typed(setValue) })),
    isPossible
      ? note(found ? "This succeeds only if no other client changes the key first." : "This never replaces a key.")
      : note("This value is binary, or has invisible characters. Change it with holdfastctl put."),
    notice(action.failure),
    row(
      button("Cancel", () => end()),
      isPossible && button(verb, () => action.run(write), { class: "primary", "aria-disabled": action.isBusy })));
}

/**
 * What a change means for the client that keeps the lease of a key alive.
 * @param {KeyValue} found
 * @param {boolean} isDeleted
 */
function leaseWarning({ lock }, isDeleted) {
  if (lock === null) {
    const change = isDeleted ? "If it is a lock, this frees it." : "It keeps the lease.";
    return `This key has a live lease, whose client may rely on it and is not notified. ${change}`;
  }
  return ["A client holds the lock or election ", name(lock), " with this key, or waits for it. ", isDeleted
    ? "It is not notified, so it can continue while another client gets the lock."
    : "It keeps its place, but the observers of an election see the new value."];
}
