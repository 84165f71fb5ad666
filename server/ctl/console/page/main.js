// The frame of the page: its navigation, and the state of the cluster in one line.

/** @import { Loading } from "./ask.js" */

import { seen, useAnswer } from "./ask.js";
import { ClusterView } from "./cluster.js";
import { counted } from "./formats.js";
import { IncidentsView } from "./incidents.js";
import { KeysView } from "./keys.js";
import { LeasesView } from "./leases.js";
import { badge, loaded, name } from "./parts.js";
import { TimeView } from "./time.js";
import { UsersView } from "./users.js";

const { h, render } = preact;
const { useEffect, useLayoutEffect, useState } = preactHooks;

const VIEWS = [
  { id: "cluster", title: "Cluster", View: ClusterView },
  { id: "keys", title: "Keys", View: KeysView },
  { id: "time", title: "Time", View: TimeView },
  { id: "leases", title: "Leases", View: LeasesView },
  { id: "users", title: "Users", View: UsersView },
  { id: "incidents", title: "Incidents", View: IncidentsView },
];

/** @param {{settings: Settings}} props */
function Frame({ settings }) {
  const [hash, setHash] = useState(location.hash);
  useLayoutEffect(() => addEventListener("hashchange", () => setHash(location.hash)), []);
  const [id, query] = hash.slice(1).split("?");
  const current = VIEWS.find((view) => view.id === id) ?? VIEWS[0];
  useEffect(() => {
    document.title = `${current.title} · Holdfast console`;
    scrollTo(0, 0);
  }, [current]);
  const cluster = useAnswer("cluster", {}, { everyMs: settings.is_lab ? 300 : 2000, isCheap: true });
  seen.revision = cluster.answer?.revision ?? 0;
  const links = VIEWS.map((view) => h("a", { href: `#${view.id}`, "aria-current": view === current }, view.title));
  return [
    h("header", { class: "top" },
      h("span", { class: "brand" }, h("img", { src: "icon.svg", alt: "" }), "Holdfast"),
      h("nav", null, links),
      h("div", { class: "row", role: "status" },
        health(cluster),
        settings.user && badge(name(settings.user)),
        settings.may_write ? badge("May write", "warn") : badge("Read only"))),
    h("main", null,
      h("h1", null, current.title),
      id !== "cluster" && id && cluster.answer?.leader === null && h("p", { class: "notice warn" },
        "The cluster has no leader. Keys are read from a single member, and may be out of date."),
      h(current.View, { place: Object.fromEntries(new URLSearchParams(query)), settings, cluster })),
    h("footer", null, "Times are in UTC. ", h("a", { href: "vendor/LICENSES" }, "Licences of the libraries")),
  ];
}

/** @param {Loading<Cluster>} cluster */
function health({ answer, failure }) {
  if (failure) return badge("State unknown", "bad");
  if (!answer) return null;
  if (answer.leader === null) return badge("No leader", "bad");
  if (answer.problems.length > 0) return badge(counted(answer.problems.length, "problem"), "warn");
  return badge(answer.unchecked.length > 0 ? "Healthy as far as checked" : "Healthy", "good");
}

function Page() {
  return loaded(useAnswer("settings", {}), (settings) => h(Frame, { settings }));
}

render(h(Page, null), document.body);
