// Requests to the port that served this page. The browser adds the cookie of the login.

/** JSON from this port. */
export const get = (path) => request(path, { headers: { accept: "application/json" } });

/** A write. The content type makes browsers refuse it to other sites. */
export const post = (path, body) => request(path, {
  method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body),
});

async function request(path, options) {
  let response;
  try {
    response = await fetch(path, { ...options, credentials: "same-origin", cache: "no-store" });
  } catch {
    throw new Error("this address does not answer");
  }
  // The page asks for the token.
  if (response.status === 401) location.reload();
  const text = await response.text();
  let body = null;
  try {
    body = text ? JSON.parse(text) : null;
  } catch {
    // A proxy in front of this port answers as it likes.
  }
  if (!response.ok) {
    throw new Error(body?.detail ?? body?.title ?? `the answer is ${response.status}`);
  }
  return body;
}
