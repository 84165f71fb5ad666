// The data of an invented shop, and a tour of all views of a lab that holds it.

/** A field of a protobuf message, of less than 16 KiB. */
function field(number, ...parts) {
  const bytes = Buffer.concat(parts.map((part) => Buffer.from(part)));
  const length = bytes.length < 128 ? [bytes.length] : [128 + (bytes.length % 128), Math.floor(bytes.length / 128)];
  return Buffer.from([(number << 3) | 2, ...length, ...bytes]);
}

/** A pod as Kubernetes stores it. */
export const POD = Buffer.concat([
  Buffer.from("k8s\0"),
  field(1, field(1, "v1"), field(2, "Pod")),
  field(2, field(1,
    field(1, "web-0"),
    field(3, "shop"),
    field(11, field(1, "app"), field(2, "web")),
    field(13, field(1, "StatefulSet"), field(3, "web")))),
]);

export const podWithLabels = (names) => Buffer.concat([
  Buffer.from("k8s\0"),
  field(1, field(1, "v1"), field(2, "Pod")),
  field(2, field(1, ...names.map((name) => field(11, field(1, name))))),
]);

/** Returns the views, each with a text that appears when it has loaded. */
export async function fillShop({ put, putAll, grant, ctl }) {
  const checkout = (timeout) =>
    JSON.stringify({ timeout, retries: 3, currencies: ["EUR", "USD"], database: { host: "db.internal", pool: 40 } });
  for (const lease of [0x694d01, 0x694d02, 0x694d03]) await grant(lease, 600);
  const from = await putAll([
    ["/config/checkout", checkout("2s")],
    ["/config/flags/gift-cards", "on"],
    ["/config/search", "engine: fuzzy\nlimit: 50\n"],
    ["/registry/pods/shop/web-0", POD],
    ["/services/checkout/10.0.0.7", "ready", 0x694d03],
    ...Array.from({ length: 1200 }, (_, order) => [`/orders/${10_000 + order}`, "paid"]),
  ]);
  await put("/locks/billing/694d01", "worker-1", 0x694d01);
  await put("/locks/billing/694d02", "worker-2", 0x694d02);
  await put("/config/checkout", checkout("5s"));
  await putAll([["/config/checkout", checkout("50ms")], ["/config/flags/new-cart", "on"]]);
  await grant(0x694d04, 5);
  await put("/services/search/10.0.0.9", "ready", 0x694d04);
  for (const words of [
    "del /config/search", "user add root:secret", "role add root", "user grant-role root root",
    "user add checkout:secret", "role add shop", "user grant-role checkout shop",
    "role grant-permission shop --prefix read /config/", "role grant-permission shop --prefix readwrite /orders/",
  ]) ctl(words);
  return {
    keys: ["keys", { key: "/config/checkout" }, "currencies"],
    kubernetes: ["keys", { key: "/registry/pods/shop/web-0" }, "StatefulSet"],
    folder: ["keys", { folder: "/config/" }, "Watch live"],
    history: ["time", { key: "/config/checkout" }, "50ms"],
    time: ["time", { prefix: "/config/", from }, "Restore revision"],
    users: ["users", { user: "checkout", key: "/config/checkout" }, "No role lets"],
    leases: ["leases", {}, "Why?"],
    expiry: ["leases", { lease: "694d04" }, "expired at"],
    incidents: ["incidents", {}, "What to do"],
    cluster: ["cluster", {}, "Log flushes"],
  };
}

export async function visit(tab, [view, place, text]) {
  await tab.go(view, place);
  await tab.see(text);
  await tab.page.locator(".loading").first().waitFor({ state: "detached" });
}

/** Waits until another member leads. Returns the name of the isolated one. */
export async function isolateLeader({ page, press, see }) {
  await see("Healthy");
  await press("Isolate the leader");
  const isolated = await page.locator(".faults", { hasText: "isolated" }).getAttribute("aria-label");
  await page.getByRole("heading", { name: new RegExp(`^(?!${isolated})n\\d leads`) }).waitFor();
  await see("1 problem");
  return isolated;
}
