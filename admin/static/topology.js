// Keeps the plan beside the editor of the topology up with what is entered. Without this script the button "Show the plan" does it.
(() => {
  "use strict";

  const form = document.getElementById("editor"), plan = document.getElementById("plan");
  // For how long typing has to pause, in milliseconds.
  const pause = 400;
  let timer = 0, asking = null;

  const trouble = (text) => {
    const p = Object.assign(document.createElement("p"), { className: "error", role: "alert" });
    p.textContent = `No plan: ${text} What you entered is still here; "Show the plan" tries again.`;
    plan.replaceChildren(p);
  };

  // Fields stay untouched, with their focus and their undo: only what is said of them is replaced.
  const show = (page) => {
    const fresh = page.getElementById("plan");
    if (!fresh) return trouble(`${page.querySelector(".page-error p")?.textContent ?? "the member refused the form"}.`);
    plan.replaceChildren(...fresh.childNodes);
    for (const says of form.querySelectorAll(".says")) {
      const now = page.getElementById(says.id);
      if (now && now.textContent !== says.textContent) says.replaceChildren(...now.childNodes);
    }
    for (const field of form.querySelectorAll("[aria-describedby]")) field.ariaInvalid = page.getElementById(field.id)?.ariaInvalid ?? null;
  };

  const ask = async () => {
    const { signal } = asking = new AbortController();
    const body = new URLSearchParams(new FormData(form));
    body.set("edit", "plan");
    try {
      const answer = await fetch(form.getAttribute("action"), { method: "POST", body, signal });
      show(new DOMParser().parseFromString(await answer.text(), "text/html"));
    } catch {
      if (signal.aborted) return;
      trouble("this member does not answer.");
    }
    plan.inert = false;
  };

  // A plan that is older than the form can't be published.
  const changed = () => {
    plan.inert = true;
    asking?.abort();
    clearTimeout(timer);
    timer = setTimeout(ask, pause);
  };
  form.addEventListener("input", (event) => { if (event.target.name !== "member") changed(); });
  // Going back to the page, a browser fills in what was entered, beside the plan from before that.
  addEventListener("pageshow", () => {
    const entered = (e) => e.tagName === "OPTION" ? e.defaultSelected && !e.selected : e.type === "radio" ? e.checked !== e.defaultChecked : e.value !== e.defaultValue;
    if ([...form.querySelectorAll("input, textarea, option")].some(entered)) changed();
  });
})();
