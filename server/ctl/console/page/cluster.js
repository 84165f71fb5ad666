// The view of the members, and of what needs attention.

/** @import { ViewProps } from "./parts.js" */

import { number, size } from "./formats.js";
import { Lab } from "./lab.js";
import { badge, card, facts, loaded, meter, name, table } from "./parts.js";
import { Plots } from "./plots.js";

const { h } = preact;

/** @type {Partial<Record<string, "good" | "warn" | "bad">>} */
const TONES = { leader: "good", "no leader": "warn", unstarted: "warn", "no reply": "bad" };

/** @param {ViewProps} props */
export function ClusterView({ cluster, settings }) {
  const state = cluster.answer;
  return [
    // The buttons of a lab stay in their place when a problem appears.
    settings.is_lab && state && h("div", { class: "split" }, overview(state), h(Lab, { cluster: state })),
    loaded(cluster, (state) => [
      state.problems.map((text) => h("p", { class: "notice warn" }, sentence(text))),
      state.unchecked.map((text) => h("p", { class: "notice" }, "Not checked: ", sentence(text))),
      state.etcd_move && card("Moving from etcd", null, state.etcd_move.map((text) => h("p", null, sentence(text)))),
      !settings.is_lab && h("div", { class: "split" }, overview(state), members(state)),
      h(Plots, { everyMs: settings.is_lab ? 1000 : 3000 }),
      settings.is_lab && members(state),
    ]),
  ];
}

/**
 * Remedies name commands between backticks.
 * @param {string} text
 */
function sentence(text) {
  return text.split("`").map((part, index) => (index % 2 === 1 ? h("code", null, part) : part));
}

/** @param {Cluster} cluster */
function overview(cluster) {
  const term = Math.max(0, ...cluster.members.map((member) => member.report?.term ?? 0));
  return card(cluster.leader === null ? "No member leads" : `${cluster.leader} leads`, null,
    picture(cluster.members),
    facts([["Revision", number(cluster.revision)], ["Term", number(term)], ["Cluster", name(cluster.id)]]));
}

/**
 * The members in a circle, with a line from the leader to each of the others.
 * @param {Member[]} members
 */
function picture(members) {
  const spread = members.length > 1 ? 1 : 0;
  const points = members.map((member, index) => {
    const angle = (2 * Math.PI * index) / members.length;
    return { ...member, x: 115 * spread * Math.sin(angle), y: -90 * spread * Math.cos(angle) };
  });
  const leader = points.find((point) => point.role === "leader");
  const lines = leader && points.map(({ x, y, role }) =>
    h("path", { class: TONES[role] ?? "follows", d: `M${leader.x} ${leader.y}L${x} ${y}` }));
  const circles = points.map(({ x, y, name, role }) =>
    h("g", { class: TONES[role], transform: `translate(${x} ${y})` },
      h("circle", { r: 38 }),
      h("text", { y: -1 }, name.length > 8 ? `…${name.slice(-7)}` : name),
      h("text", { class: "role", y: 15 }, role)));
  const top = points[0].y - 44;
  const height = Math.max(...points.map((point) => point.y)) + 44 - top;
  return h("svg", { class: "members", viewBox: `-165 ${top} 330 ${height}`, "aria-hidden": true }, lines, circles);
}

/** @param {Cluster} cluster */
function members(cluster) {
  const rows = cluster.members.map(({ id, name: text, role, report }) => [
    [h("b", null, text), h("small", null, name(id))],
    badge(role, TONES[role]),
    ...(report ? reported(report) : ["–", "–", "–"]),
  ]);
  return card("Members", null, table(["Member", "Role", "Server", "Lag", "Size"], rows));
}

/** @param {MemberReport} report */
function reported({ endpoint, is_holdfast, version, lag, used_bytes, quota_bytes }) {
  const used = size(used_bytes);
  return [
    [is_holdfast ? `Holdfast, as ${version}` : `etcd ${version}`, h("small", null, name(endpoint))],
    number(lag),
    quota_bytes > 0 ? meter("Quota used", used_bytes, quota_bytes, `${used} of ${size(quota_bytes)}`) : used,
  ];
}
