// The heaviest tenants of the last minute.

import { name } from "../base/dom.js";
import { count, duration, size, visible } from "../base/format.js";
import { table } from "../base/tables.js";

const numberColumn = (title, field, format = count) => ({
  title,
  kind: "number",
  cell: (tenant) => format(tenant[field]),
});

const COLUMNS = [
  { title: "tenant", cell: (tenant) => (tenant.name ? name(visible(tenant.name)) : "(others)") },
  numberColumn("target time", "targetTimeMs", duration),
  numberColumn("requests", "requests"),
  numberColumn("failed", "failed"),
  numberColumn("refused", "refused"),
  numberColumn("received", "receivedBytes", size),
  numberColumn("sent", "sentBytes", size),
];

export function tenantTable({ tenants = [] }) {
  return table("tenants", COLUMNS, tenants, { key: (tenant) => `tenant ${tenant.name ?? ""}` });
}
