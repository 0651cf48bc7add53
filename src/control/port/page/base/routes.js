// The URLs of the pages: `#rules/shop`, or `#nodes?search=fra&sort=-p99`.
//
// They are fragments, so the dashboard also works below any path of a reverse proxy.

/** The page that the address bar names, its `subject`, and the `query` of its list. */
export function currentRoute() {
  const [, page, subject = "", query] = location.hash.match(/^#?([^/?]*)(?:\/([^?]*))?(.*)$/);
  return { page, subject: decoded(subject), query: new URLSearchParams(query) };
}

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

export const urlOf = (page, subject) => `#${page}/${encodeURIComponent(subject)}`;

/** The nodes of one region. The text that is searched has the region in brackets. */
export const regionUrl = (region) => `#nodes?search=[${encodeURIComponent(region)}]`;

export const parameter = (key) => currentRoute().query.get(key) ?? "";

/** Changes the query without a new entry in the browser's history. */
export function setParameter(key, value) {
  const { query } = currentRoute();
  if (value) query.set(key, value);
  else query.delete(key);
  history.replaceState(null, "", `${location.hash.split("?")[0]}?${query}`.replace(/\?$/, ""));
}
