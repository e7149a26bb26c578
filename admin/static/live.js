// Whether a page is live, and what it does when it isn't: it greys its values, says from when they are, and goes on at another member. A page on which
// somebody has typed stays, and hands what was typed to a new tab.
(() => {
  "use strict";

  // The stream has a sign of life each second. A member that hangs keeps the connection and says nothing: after this silence the values count as old.
  const silence = 2500;
  // After this long a stream that is silent, or was refused, is opened anew.
  const reopen = 4000;
  // How long the page's own member has to answer before others are asked. After a broken stream that is short, since Windows takes seconds to tell that a
  // connection is refused.
  const grace = { broken: 300, silent: 2000, form: 4000 };
  // How long a question stays open. While another member is asked, somebody may be picking a certificate for it.
  const limit = { own: 5000, other: 60000 };
  // How often the page looks.
  const pace = 500;

  const banner = document.getElementById("lost"), live = document.getElementById("live");
  const { member, group, others, posted } = JSON.parse(banner.dataset.whereabouts);
  const own = { member, origin: "" };
  const element = (tag, properties, ...children) => {
    const made = Object.assign(document.createElement(tag), properties);
    made.append(...children);
    return made;
  };

  // asOf is when the values were last known to be true, by the member's clock; heard is the same moment by this one.
  let asOf = Number(document.body.dataset.now), heard = performance.now();
  // broken: the stream has failed. lost: the member doesn't answer either.
  let broken = false, lost = false, leaving = false;

  // What was typed ----------------------------------------------------------------------------------------------------
  const fieldsOf = (scope) => [...scope.querySelectorAll("input[name], select[name], textarea[name]")].filter((f) => !["hidden", "password", "file"].includes(f.type));
  const isTick = (field) => field.type === "checkbox" || field.type === "radio";
  // basedOf is the generation or epoch that a form was made from.
  const basedOf = (scope) => scope.querySelector("form[method=post]")?.querySelector("[name=based], [name=from]")?.value ?? "";
  const main = document.getElementById("main"), dialog = document.getElementById("dialog");
  // touched are the dialog and the page, once they hold somebody's work. A form that came back from being sent does from the start.
  const touched = new Set(posted ? [main] : []);
  // filter is a search that was typed and not sent: it goes along in the address.
  let filter = null;
  const touch = (event) => {
    const form = event.target.form;
    if (!form || event.type === "click" && !event.target.matches("button:not([data-close])")) return;
    if (form.matches(".filter, [role=search]")) filter = form;
    else touched.add(dialog.contains(form) ? dialog : main);
  };
  document.addEventListener("input", touch, true);
  document.addEventListener("click", touch, true);
  dialog.addEventListener("close", () => touched.delete(dialog));
  const held = () => [dialog, main].find((scope) => touched.has(scope) && fieldsOf(scope).length > 0);

  // screen is this screen's address at any member. That of a change is in its form: it may be in a dialog, or have come back from being sent.
  const screen = () => {
    const form = held()?.querySelector(":scope > .confirmation form[method=post]");
    const url = new URL(form ? form.getAttribute("action") : location.href, location.href);
    for (const field of form?.querySelectorAll("input[type=hidden]") ?? []) {
      if (field.name !== "request" && field.name !== "based") url.searchParams.set(field.name, field.value);
    }
    if (!form && filter?.isConnected) url.search = new URLSearchParams(new FormData(filter));
    return url.pathname + url.search;
  };

  // What was typed goes from tab to tab and not into an address, which browsers keep.
  const handOver = (other) => {
    const scope = held(), tab = open(`${other.origin}${screen()}#typed`);
    const typed = { group, based: basedOf(scope), fields: fieldsOf(scope).map((f) => ({ name: f.name, value: f.value, checked: f.checked })) };
    addEventListener("message", (event) => { if (event.source === tab) tab.postMessage(typed, other.origin); });
  };
  const fillIn = (typed) => {
    const free = new Set(fieldsOf(main));
    // Fields of a form that is based on something newer may mean something else.
    const missed = typed.based !== basedOf(main) ? typed.fields : typed.fields.filter(({ name, value, checked }) => {
      const field = [...free].find((f) => f.name === name && (!isTick(f) || f.value === value));
      if (!free.delete(field)) return true;
      if (field.value === value && field.checked === checked) return false;
      Object.assign(field, isTick(field) ? { checked } : { value }).dispatchEvent(new Event("input", { bubbles: true }));
      return field.value !== value;
    });
    if (missed.length) notice("warn", "This form is not the same here, so not all that you typed is filled in. The other tab still has it all.");
    else notice("good", "What you typed is filled in. Nothing is sent yet.");
  };

  // Arriving from another member --------------------------------------------------------------------------------------
  const notice = (tone, text) => main.before(element("p", { className: `notice ${tone}`, role: "status" }, element("span", { className: `sign ${tone}`, ariaHidden: "true" }), text));
  const arrive = () => {
    const given = new URLSearchParams(location.hash.slice(1));
    if (!given.has("from") && !given.has("typed")) return;
    history.replaceState(null, "", location.pathname + location.search);
    if (given.has("typed")) {
      addEventListener("message", (event) => { if (event.source === opener && event.data?.group === group) fillIn(event.data); });
      opener?.postMessage("ready", "*");
      return;
    }
    // Anybody can write an address, so of its text only a member's id is shown.
    const from = others.find((other) => other.member === given.get("from"))?.member ?? "Its member";
    notice("standby", `${from} stopped answering, so this page went on at ${member}.`);
    scrollTo(0, Number(given.get("y")));
  };

  // Saying it ---------------------------------------------------------------------------------------------------------
  const wayOn = () => {
    if (!lost) return ["Connecting again."];
    const answering = others.find((other) => other.answers);
    if (held() && answering) {
      return ["What you typed is kept here. ", element("button", { type: "button", id: "go-on", onclick: () => handOver(answering) }, `Take it to ${answering.member}`)];
    }
    const kept = held() ? "What you typed is kept here. " : "";
    if (!others.length) return [`${kept}There is no other member. Start ${member} again: this page goes on by itself then.`];
    const links = others.flatMap((other, i) => [i ? " or " : " ", element("a", { href: other.origin + screen(), target: held() ? "_blank" : "" }, `${other.member} (${other.origin})`)]);
    if (answering || others.some((other) => other.ask && other.answers === undefined)) {
      return [`${kept}Looking for another member.${location.protocol === "https:" ? " The browser may ask for your certificate." : ""} Or open`, ...links];
    }
    return [`${kept}No other member answers this browser: they are down, out of its reach, or want a certificate. It keeps trying. Or open`, ...links];
  };
  let told = "";
  const tell = () => {
    const stale = lost || broken || !!live && performance.now() - heard > silence;
    if (live && (stale || rendered)) {
      live.dataset.state = stale ? "off" : "on";
      live.querySelector(".words").textContent = stale ? "not live" : "live";
    }
    document.body.classList.toggle("stale", stale);
    banner.hidden = !stale;
    // Behind a dialog it could be neither read nor used.
    const over = [...document.querySelectorAll("dialog[open]")].pop();
    if (stale && over && banner.parentNode !== over) over.append(banner);
    else if (!over && banner.parentNode !== document.body) document.querySelector("header.top").after(banner);
    const content = !stale ? [] : [
      element("strong", {}, lost ? `${member} does not answer.` : "Not live."), " What you see is from ", element("time", { dateTime: new Date(asOf).toISOString() }), ". ", ...wayOn(),
    ];
    // A screen reader says it once, and the focus stays.
    const words = element("p", {}, ...content);
    if (told === words.innerHTML) return;
    told = words.innerHTML;
    banner.replaceChildren(words);
    document.dispatchEvent(new Event("times"));
  };
  // Sent to a member that is gone, a form would give way to the browser's page of errors.
  document.addEventListener("submit", (event) => {
    if (!lost) return;
    event.preventDefault();
    event.stopImmediatePropagation();
    banner.scrollIntoView({ block: "nearest" });
  }, true);

  // Looking for a member ----------------------------------------------------------------------------------------------
  const ask = (whom, ms) => whom.asked ??= fetch(`${whom.origin}/ui/here?${new URLSearchParams({ group, member: whom.member })}`,
    { credentials: "include", cache: "no-store", signal: AbortSignal.timeout(ms) })
    .then((answer) => answer.status, () => 0).finally(() => { whom.asked = null; });
  const goOn = (other) => {
    if (!lost || leaving || held()) return;
    // Should that one die just now, the next is tried.
    leaving = true;
    setTimeout(() => { leaving = false; }, limit.own);
    location.replace(`${other.origin}${screen()}#${new URLSearchParams({ from: member, y: Math.round(scrollY) })}`);
  };
  const check = async (ms) => {
    if (document.hidden) return;
    const begun = performance.now();
    // A member that refuses is there, and the others would refuse too. What fails with 502 is a proxy in front of it.
    const there = ask(own, limit.own).then((status) => status > 0 && status < 500);
    there.then((is) => { if (is) { lost = false; tell(); } });
    if (await Promise.race([there, new Promise((late) => setTimeout(late, ms))]) || heard > begun) return;
    lost = true;
    tell();
    for (const other of others.filter((o) => o.ask && !o.asked)) {
      ask(other, limit.other).then((status) => {
        other.answers = status === 204;
        if (other.answers) goOn(other);
        tell();
      });
    }
  };

  // The stream --------------------------------------------------------------------------------------------------------
  // rendered: this connection has brought the page. Until then a sign of life says nothing of the values.
  let connection = null, rendered = false, beat = asOf, opened = performance.now();
  const listen = () => {
    live.addEventListener("htmx:sse:after:connection", (event) => { connection = event.detail.connection; rendered = false; });
    live.addEventListener("beat", (event) => { beat = Number(event.detail.data); });
    live.addEventListener("reload", () => location.reload());
    live.addEventListener("htmx:sse:after:message", (event) => {
      opened = performance.now();
      if (!(rendered ||= !event.detail.message.event)) return;
      [asOf, heard, broken, lost] = [beat, opened, false, false];
      tell();
    });
    live.addEventListener("htmx:sse:error", (event) => {
      broken = true;
      tell();
      check(event.detail.status ? grace.silent : grace.broken);
    });
    // A stream ends in good order now and then, and when its member is told to stop.
    live.addEventListener("htmx:sse:before:connection", (event) => { if (event.detail.connection.attempt === 1 && !broken) check(grace.silent); });
  };
  const watch = () => {
    tell();
    if (document.hidden) return; // The stream is closed then, and opened again with the page.
    if (document.body.classList.contains("stale")) check(grace.silent);
    if (performance.now() - opened < reopen) return;
    opened = performance.now();
    if (connection) connection.reader?.cancel();
    else live.dispatchEvent(new Event("again"));
  };

  arrive();
  if (live) {
    listen();
    setInterval(watch, pace);
  } else if (main.querySelector("form")) {
    setInterval(() => check(grace.form), pace);
  }
})();
