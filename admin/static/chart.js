// The chart of levels.
(() => {
  "use strict";

  // Lines end at the member's last sign of life, by its clock: the browser's may be wrong.
  let end = Number(document.body.dataset.now) / 1000;
  const moment = uPlot.fmtDate("{YYYY}-{MM}-{DD} {HH}:{mm}:{ss}");

  // Each line has a colour and a dash of its own, so that neither needs the other.
  const dashes = [[], [8, 4], [2, 3], [10, 3, 2, 3]];
  const marks = ["solid", "dashed", "dotted", "double"];
  const charts = new Map();
  // Of 24 hours, with the day where it changes: increment, template, then what is added at a new year, month, day, hour, minute, second, and how.
  const clockTimes = [
    [86400, "{YYYY}-{MM}-{DD}", null, null, null, null, null, null, 1],
    [60, "{HH}:{mm}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
    [1, "{HH}:{mm}:{ss}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
    [0.001, "{HH}:{mm}:{ss}.{fff}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
  ];
  const style = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

  // align makes one row of times of all servers' changes, each level holding until the next.
  const align = (servers) => {
    const times = [...new Set(servers.flatMap((s) => s.points.map((p) => p[0])))].sort((a, b) => a - b);
    if (times.length && end > times[times.length - 1]) times.push(end);
    return [times, ...servers.map((s) => {
      let i = 0, value = null;
      return times.map((t) => {
        while (i < s.points.length && s.points[i][0] <= t) value = s.points[i++][1];
        return value;
      });
    })];
  };

  const build = (host, servers) => {
    const text = style("--muted"), grid = style("--line");
    const axis = { stroke: text, grid: { stroke: grid, width: 1 }, ticks: { stroke: grid, width: 1 }, font: "12px system-ui, sans-serif" };
    const healthy = (u) => {
      const top = u.valToPos(255, "y", true), bottom = u.valToPos(200, "y", true);
      u.ctx.save();
      u.ctx.fillStyle = style("--healthy-zone");
      u.ctx.fillRect(u.bbox.left, top, u.bbox.width, bottom - top);
      u.ctx.restore();
    };
    return new uPlot({
      width: host.clientWidth, height: 260,
      scales: { x: { time: true }, y: { range: [-5, 265] } },
      axes: [{ ...axis, values: clockTimes }, { ...axis, size: 44, splits: () => [0, 50, 100, 150, 200, 255] }],
      hooks: { drawClear: [healthy] },
      legend: { live: true, markers: { dash: (u, i) => marks[(i - 1) % marks.length] } },
      series: [{ value: (u, t) => t == null ? "–" : moment(new Date(t * 1000)) }, ...servers.map((s, i) => ({
        label: s.id, stroke: style(`--line-${i % 4 + 1}`), width: 2, dash: dashes[i % dashes.length],
        paths: uPlot.paths.stepped({ align: 1 }), points: { show: false }, value: (u, v) => v ?? "–",
      }))],
    }, align(servers), host);
  };

  const draw = (host) => {
    const data = document.getElementById(host.dataset.chart)?.dataset.levels;
    if (!data || typeof uPlot === "undefined") return;
    const known = charts.get(host);
    if (known?.data === data) return;
    const servers = JSON.parse(data).servers;
    const names = servers.map((s) => s.id).join("\n");
    if (known?.names === names) {
      known.data = data;
      known.servers = servers;
      known.plot.setData(align(servers));
      return;
    }
    known?.plot.destroy();
    charts.set(host, { data, names, servers, plot: build(host, servers) });
  };
  const drawAll = () => { for (const host of document.querySelectorAll("[data-chart]")) draw(host); };
  const again = () => {
    for (const [host, chart] of charts) {
      chart.plot.destroy();
      charts.delete(host);
    }
    drawAll();
  };

  drawAll();
  document.addEventListener("htmx:after:swap", drawAll);
  document.getElementById("live")?.addEventListener("beat", (event) => {
    end = Number(event.detail.data) / 1000;
    for (const chart of charts.values()) chart.plot.setData(align(chart.servers));
  });
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", again);
  addEventListener("resize", () => { for (const [host, chart] of charts) chart.plot.setSize({ width: host.clientWidth, height: 260 }); });
})();
