// Submits the provider's forms as a browser does: node user.mjs URL approve|deny
const [start, decision] = process.argv.slice(2);
const cookies = new Map();

async function open(url, body) {
  const headers = { cookie: [...cookies].map((pair) => pair.join("=")).join("; ") };
  const response = await fetch(url, { method: body ? "POST" : "GET", body, headers, redirect: "manual" });
  for (const cookie of response.headers.getSetCookie()) {
    cookies.set(...cookie.match(/^([^=]*)=([^;]*)/).slice(1));
  }
  const location = response.headers.get("location");
  return location ? open(new URL(location, url)) : { url, html: await response.text() };
}

let page = await open(start);
for (let step = 0; step < 8; step++) {
  if (/Sign-in Success|was interrupted/.test(page.html)) process.exit(0);
  const fields = new URLSearchParams();
  for (const [input] of page.html.matchAll(/<input[^>]*>/g)) {
    fields.set(input.match(/name="([^"]*)"/)[1], input.match(/value="([^"]*)"/)?.[1] ?? "ada");
  }
  if (decision === "deny" && fields.has("confirm")) fields.set("abort", "yes");
  page = await open(new URL(page.html.match(/<form[^>]*action="([^"]*)"/)[1], page.url), fields);
}
throw new Error(`the login did not finish:\n${page.html}`);
