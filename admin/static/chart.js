// The chart of levels.
(() => {
  "use strict";

  // Lines end now, by the member's clock: the browser's may be wrong. They go on for no longer than this after its last sign of life, in ms.
  const faith = 2000;
  let heard;
  const hear = (member) => { heard = { member: Number(member), at: performance.now() }; };
  const now = () => (heard.member + Math.min(performance.now() - heard.at, faith)) / 1000;

  // Each line has a colour, a dash and a symbol of its own, so that none of them is needed.
  const dashes = [[], [8, 4], [2, 3], [10, 3, 2, 3]];
  const symbols = [..."●■▲◆▼★✚✖◀"];
  const symbol = (i) => symbols[i % symbols.length];
  // Lines that are nearer to each other than so many levels are drawn side by side.
  const apart = 6;
  const height = 260;
  const charts = new Map();
  const moment = uPlot.fmtDate("{YYYY}-{MM}-{DD} {HH}:{mm}:{ss}");
  // Of 24 hours, with the day where it changes: increment, template, then what is added at a new year, month, day, hour, minute, second, and how.
  const clockTimes = [
    [86400, "{YYYY}-{MM}-{DD}", null, null, null, null, null, null, 1],
    [60, "{HH}:{mm}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
    [1, "{HH}:{mm}:{ss}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
    [0.001, "{HH}:{mm}:{ss}.{fff}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
  ];
  const style = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
  const colour = (i) => style(`--line-${i % 4 + 1}`);

  // What is drawn ---------------------------------------------------------------------------------------------------
  const gapAt = (gaps, server, t) => gaps.find((g) => (g.server === server || !g.server) && g.since <= t && t < (g.until ?? Infinity));

  // timesOf returns every time of the range at which a line changes, and both its ends. It begins no earlier than the history.
  const timesOf = ({ servers, gaps, seconds }) => {
    const changes = servers.flatMap((s) => s.points.map((p) => p[0]));
    if (!changes.length) return [];
    // A line ends at its last point, so it needs one just before a gap.
    const all = [...changes, ...gaps.flatMap((g) => [g.since - 0.001, g.since, g.until ?? g.since])];
    const end = Math.max(now(), ...all), start = Math.max(Math.min(...changes), seconds ? end - seconds : 0);
    return [...new Set([start, ...all.filter((t) => t > start), end])].sort((a, b) => a - b);
  };

  // levelsOf returns a server's level at each of the times, null where it is not known.
  const levelsOf = (server, gaps, times) => {
    let i = 0, level = null;
    return times.map((t) => {
      while (i < server.points.length && server.points[i][0] <= t) level = server.points[i++][1];
      return gapAt(gaps, server.id, t) ? null : level;
    });
  };

  // spread returns where the lines are drawn: those that would cover each other, around their middle.
  const spread = (levels, times) => {
    const drawn = levels.map((line) => [...line]);
    times.forEach((_, t) => {
      const bundles = [];
      for (const line of drawn.filter((l) => l[t] !== null).sort((a, b) => b[t] - a[t])) {
        const last = bundles.at(-1);
        if (last && last.at(-1)[t] - line[t] < apart) last.push(line);
        else bundles.push([line]);
      }
      for (const bundle of bundles) {
        const top = (bundle[0][t] + bundle.at(-1)[t] + apart * (bundle.length - 1)) / 2;
        bundle.forEach((line, i) => { line[t] = top - apart * i; });
      }
    });
    return drawn;
  };

  const dataOf = (chart) => {
    const times = timesOf(chart.history);
    chart.levels = chart.history.servers.map((s) => levelsOf(s, chart.history.gaps, times));
    return [times, ...spread(chart.levels, times)];
  };

  // How it is drawn -------------------------------------------------------------------------------------------------
  const paint = (painter) => (u) => {
    if (!u.data[0].length) return;
    u.ctx.save();
    painter(u, u.ctx, u.bbox, uPlot.pxRatio);
    u.ctx.restore();
  };

  const paintHealthy = paint((u, ctx, box) => {
    const top = u.valToPos(255, "y", true), bottom = u.valToPos(200, "y", true);
    ctx.fillStyle = style("--healthy-zone");
    ctx.fillRect(box.left, top, box.width, bottom - top);
  });

  // A gap is a grey stripe, which is seen however short it was, with its words above it where there is room.
  const paintGaps = (chart) => paint((u, ctx, box, px) => {
    const { min, max } = u.scales.x;
    ctx.font = `${11 * px}px system-ui, sans-serif`;
    ctx.textAlign = "left";
    ctx.textBaseline = "bottom";
    ctx.fillStyle = style("--muted");
    let free = box.left + box.width;
    for (const gap of [...chart.history.gaps].sort((a, b) => b.since - a.since)) {
      if (gap.since > max || gap.until < min) continue;
      const right = u.valToPos(Math.min(gap.until ?? max, max), "x", true);
      const left = Math.min(u.valToPos(Math.max(gap.since, min), "x", true), right - 3 * px);
      ctx.globalAlpha = 0.22;
      ctx.fillRect(left, box.top, right - left, box.height);
      ctx.globalAlpha = 1;
      const line = chart.history.servers.findIndex((s) => s.id === gap.server);
      const words = gap.server ? `${symbol(line)} silent` : "no quorum", width = ctx.measureText(words).width;
      const at = Math.min(left, box.left + box.width - width);
      if (at + width > free) continue;
      ctx.fillText(words, at, box.top - 2 * px);
      free = at - 6 * px;
    }
  });

  // The symbols of the lines take turns along the axis, so that none is on top of another.
  const paintSymbols = paint((u, ctx, box, px) => {
    const [times, ...lines] = u.data, step = 36 * px;
    ctx.font = `${13 * px}px system-ui, sans-serif`;
    ctx.textAlign = "center";
    ctx.textBaseline = "middle";
    lines.forEach((line, i) => {
      if (!u.series[i + 1].show) return;
      ctx.fillStyle = colour(i);
      for (let x = box.left + step * (i + 0.5); x < box.left + box.width; x += step * lines.length) {
        const at = u.posToVal(x, "x", true), level = line[times.findLastIndex((t) => t <= at)];
        if (level != null) ctx.fillText(symbol(i), x, u.valToPos(level, "y", true));
      }
    });
  });

  // told is what the legend says of a line at the cursor: the level itself, wherever it is drawn.
  const told = (chart, line, index) => {
    if (index == null) return "–";
    const gap = gapAt(chart.history.gaps, chart.history.servers[line].id, chart.plot.data[0][index]);
    return chart.levels[line][index] ?? (!gap ? "–" : gap.server ? "silent" : "no quorum");
  };

  const build = (host, chart) => {
    const grid = { stroke: style("--line"), width: 1 };
    const axis = { stroke: style("--muted"), grid, ticks: grid, font: "12px system-ui, sans-serif" };
    const margin = Math.max(8, apart * chart.history.servers.length / 2 + 4);
    return new uPlot({
      width: host.clientWidth, height, padding: [18, null, null, null],
      scales: { x: { time: true }, y: { range: [-margin, 255 + margin] } },
      axes: [{ ...axis, values: clockTimes, space: 70 }, { ...axis, size: 44, splits: () => [0, 50, 100, 150, 200, 255] }],
      hooks: { drawClear: [paintHealthy, paintGaps(chart)], draw: [paintSymbols] },
      // A level holds until the next, so the cursor is at the last change before it and not at the nearest.
      cursor: { points: { show: false }, dataIdx: (u, line, nearest, at) => Math.max(u.data[0][nearest] > at ? nearest - 1 : nearest, 0) },
      legend: { live: true, markers: { show: false } },
      series: [{ label: "Time", value: (u, t) => t == null ? "–" : moment(new Date(t * 1000)) }, ...chart.history.servers.map((s, i) => ({
        label: `${symbol(i)} ${s.id}`, stroke: colour(i), width: 2, dash: dashes[i % dashes.length].map((d) => d * uPlot.pxRatio),
        paths: uPlot.paths.stepped({ align: 1 }), points: { show: false }, value: (u, drawn, line, index) => told(chart, i, index),
      }))],
    }, dataOf(chart), host);
  };

  // When it is drawn ------------------------------------------------------------------------------------------------
  // What somebody has zoomed into stays, until a double click.
  const update = (chart) => {
    const { data: [times], scales: { x } } = chart.plot;
    if (!(x.min > times[0] || x.max < times.at(-1))) chart.plot.setData(dataOf(chart));
  };

  const drop = (host) => {
    charts.get(host)?.plot.destroy();
    charts.delete(host);
  };

  const draw = (host) => {
    const text = document.getElementById(host.dataset.chart)?.dataset.levels, known = charts.get(host);
    if (!text || known?.text === text) return;
    const history = JSON.parse(text), names = history.servers.map((s) => s.id).join("\n");
    if (known?.names === names) {
      update(Object.assign(known, { text, history }));
      return;
    }
    drop(host);
    const chart = { text, names, history };
    chart.plot = build(host, chart);
    charts.set(host, chart);
  };
  const drawAll = () => {
    for (const host of charts.keys()) if (!host.isConnected) drop(host);
    for (const host of document.querySelectorAll("[data-chart]")) draw(host);
  };

  hear(document.body.dataset.now);
  drawAll();
  document.addEventListener("htmx:after:swap", drawAll);
  document.getElementById("live")?.addEventListener("beat", (event) => hear(event.detail.data));
  setInterval(() => { if (!document.hidden) charts.forEach(update); }, 1000);
  matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => {
    for (const host of charts.keys()) drop(host);
    drawAll();
  });
  addEventListener("resize", () => { for (const [host, chart] of charts) chart.plot.setSize({ width: host.clientWidth, height }); });
})();
