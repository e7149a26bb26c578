// What a page does in the browser beside htmx: times in the reader's own zone with their age, barriers that count down, and dialogs.
(() => {
  "use strict";

  // The member's clock, of which ages are told: the browser's may be wrong.
  let ahead = 0;
  const clock = (member) => { ahead = Number(member) - Date.now(); };
  const now = () => Date.now() + ahead;

  // Times -----------------------------------------------------------------------------------------------------------
  const pad = (n) => String(n).padStart(2, "0");
  const age = (ms) => {
    const s = Math.round(Math.abs(ms) / 1000);
    const text = s < 60 ? `${s} s` : s < 3600 ? `${Math.floor(s / 60)} min` : s < 172800 ? `${Math.floor(s / 3600)} h ${Math.floor(s % 3600 / 60)} min` : `${Math.floor(s / 86400)} d`;
    return ms < -999 ? `in ${text}` : `${text} ago`;
  };
  const local = (t, exact) => {
    const today = new Date(now());
    const time = `${pad(t.getHours())}:${pad(t.getMinutes())}:${pad(t.getSeconds())}` + (exact ? `.${String(t.getMilliseconds()).padStart(3, "0")}` : "");
    return t.toDateString() === today.toDateString() ? time : `${t.getFullYear()}-${pad(t.getMonth() + 1)}-${pad(t.getDate())} ${time}`;
  };
  const tellTimes = () => {
    for (const element of document.querySelectorAll("time[datetime]")) {
      const t = new Date(element.dateTime);
      const text = local(t, "exact" in element.dataset), old = `(${age(now() - t)})`;
      if (element.textContent !== text) element.textContent = text;
      if (element.dataset.ago !== old) element.dataset.ago = old;
    }
    // As advice.Wait.Left has it.
    for (const element of document.querySelectorAll("[data-until]")) {
      const s = Math.ceil((Number(element.dataset.until) - now()) / 1000);
      const text = s <= 0 ? "any moment now" : s < 60 ? `in ${s} s` : `in ${Math.floor(s / 60)} min` + (s % 60 ? ` ${s % 60} s` : "");
      if (element.textContent !== text) element.textContent = text;
    }
  };

  // Drain barriers ---------------------------------------------------------------------------------------------------
  // They pass by the group's cluster time, which the strip at the top has as of the last change. It runs no faster than this clock, and while a barrier lasts
  // the leader tells it each second. So it is carried on between two words of it, and not for longer than this: without a leader it stands still.
  const faith = 2500;
  let cluster = null;
  const hearCluster = () => {
    const facts = document.querySelector("#part-0 [data-cluster]");
    if (!facts) return;
    const ms = Number(facts.dataset.cluster);
    if (cluster?.ms !== ms) cluster = { ms, at: performance.now(), shown: cluster?.shown ?? ms };
    cluster.led = facts.dataset.led === "true";
  };
  const clusterTime = () => {
    const since = performance.now() - cluster.at, runs = cluster.led && since < faith;
    const time = runs ? cluster.ms + since : cluster.ms;
    // A word that comes late is no reason to count up for a moment; time that did not pass is.
    if (!runs || time > cluster.shown || cluster.shown - time > 1000) cluster.shown = time;
    return { time: cluster.shown, runs };
  };
  const left = (ms) => {
    const s = Math.max(ms, 0) / 1000;
    return s < 120 ? `${s.toFixed(1)} s left` : s < 7200 ? `${Math.floor(s / 60)} min ${Math.floor(s % 60)} s left` : `${Math.floor(s / 3600)} h ${Math.floor(s % 3600 / 60)} min left`;
  };
  const tellBarriers = () => {
    const barriers = document.querySelectorAll("[data-end]");
    if (!barriers.length || !cluster) return;
    const { time, runs } = clusterTime();
    for (const element of barriers) {
      const begun = Number(element.dataset.begun), end = Number(element.dataset.end);
      if (element.tagName === "PROGRESS") {
        element.value = Math.min(Math.max((time - begun) / (end - begun), 0), 1);
        continue;
      }
      const text = left(end - time) + (runs ? "" : cluster.led ? ", no word of cluster time" : ", held: no leader");
      if (element.textContent !== text) element.textContent = text;
    }
  };

  // Dialogs ---------------------------------------------------------------------------------------------------------
  // showModal keeps the focus inside, makes the rest inert, and gives the focus back.
  const openDialog = (dialog) => { if (!dialog.open) dialog.showModal(); };
  document.addEventListener("htmx:after:swap", (event) => {
    const target = event.detail?.ctx?.target;
    if (target?.tagName === "DIALOG" && target.childElementCount > 0) openDialog(target);
    tellTimes();
    hearCluster();
    tellBarriers();
  });
  document.addEventListener("click", (event) => {
    const close = event.target.closest("[data-close]");
    const open = close?.closest("dialog[open]");
    if (open) {
      event.preventDefault();
      open.close();
      return;
    }
    const ask = event.target.closest("[data-ask]");
    if (ask) {
      event.preventDefault();
      openDialog(document.getElementById(ask.dataset.ask));
    }
  });
  // Return in a field of the form, too, asks before it posts.
  document.addEventListener("submit", (event) => {
    const ask = event.submitter?.closest?.("[data-ask]");
    if (ask) {
      event.preventDefault();
      openDialog(document.getElementById(ask.dataset.ask));
    }
  });

  // What a change has done is said once, and not again when the page is loaded anew.
  const forget = () => {
    const here = new URL(location.href);
    if (here.searchParams.has("done")) {
      here.searchParams.delete("done");
      history.replaceState(null, "", here);
    }
  };

  // Beginning -------------------------------------------------------------------------------------------------------
  clock(document.body.dataset.now);
  document.getElementById("live")?.addEventListener("beat", (event) => clock(event.detail.data));
  document.addEventListener("times", tellTimes);
  tellTimes();
  hearCluster();
  tellBarriers();
  forget();
  setInterval(tellBarriers, 100);
  setInterval(tellTimes, 1000);
})();
