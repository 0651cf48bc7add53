// The page of the traffic: the last hour, where requests go, and which ones are refused.

import { h } from "../base/dom.js";
import { duration, zone } from "../base/format.js";
import { section } from "../base/tables.js";
import { chart, chartSpan } from "../graphics/chart.js";
import { matrix } from "../graphics/matrix.js";
import { refusals } from "./refusals.js";
import { tenantTable } from "./tenants.js";

export function trafficPage(fleet, ui) {
  const span = chartSpan(fleet.history);
  const covered = duration(span).replace(/^1\smin$/, "minute").replace(/^1\sh$/, "hour");
  return [
    h("div", { class: "head" }, h("h2", {}, span ? `Requests in the last ${covered}` : "No requests yet"),
      h("small", {}, `times in ${zone}`)),
    chart(fleet.history, fleet.changes ?? [], ui),
    section("Where traffic goes", matrix(fleet, ui)),
    section("Refused by the proxy", refusals(fleet.refusals, fleet)),
    section("Heaviest tenants of the last minute", tenantTable(fleet)),
  ];
}
