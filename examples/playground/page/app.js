// Explanations of each switch position.
const hints = {
  'redis ok': 'Redis has recovered. nearside retries its pending deletes and resumes reading from Redis within two seconds.',
  'redis refuses': 'Redis is down. By default, each nearside process loads a row and keeps it for 5 s. The hand-written cache retries Redis, and then sends every miss to the database.',
  'redis slow': 'Redis latency is 200 ms. nearside times out after 100 ms, while the hand-written cache waits.',
  'redis black hole': 'Redis accepts commands but never replies. The hand-written cache waits until requests fail. nearside opens its circuit breaker after five timeouts.',
  'bus ok': 'Pub/sub has recovered. Each process revalidates its local entries against Redis.',
  'bus cut': 'Invalidation messages are lost. nearside detects this within 1.5 s and shortens its local TTL to 0.5 s.',
  'database ok': 'The databases have recovered.',
  'database slow': 'Queries take a second, and requests for expired rows wait. If stale rows are allowed, nearside serves them and finishes the query in the background.',
  'database dead': 'Requests fail as their rows expire. If stale rows are allowed, nearside serves those instead.',
  'writes ok': 'Writes invalidate their rows again.',
  'writes forgetful': 'Writes skip their invalidation, so both services return outdated rows. nearside compares 2 % of its hits with the database, and reports and repairs those that still differ after 4 s.',
  'stale never': 'nearside has its default policy, and never serves an expired row.',
  'stale database': 'With Resilient, nearside refreshes rows before they expire, and serves an expired one if its query fails or is slow. The switch empties the cache, so set it before a fault.',
  'stale redis': 'With FallbackStale, nearside also serves its local copies while Redis is down, even if the row has changed. That trades queries for outdated responses. The switch empties the cache, so set it before a fault.',
  'failover now': 'The replica was promoted. nearside clears its local tiers and replays any invalidations that the replica lacks.',
}

// said is a switch and its state in the words of the page, such as "Redis hangs".
function said(name, state) {
  const input = document.querySelector(`input[name="${name}"][value="${state}"]`)
  return `${input.closest('fieldset').querySelector('legend').textContent} ${input.nextElementSibling.textContent}`
}

const $ = id => document.getElementById(id)
const idOf = name => name.replace(' ', '-')
let totals = {}

async function flip(what, state) {
  totals = {}
  const answer = await fetch(`/switch/${what}/${encodeURIComponent(state)}`, { method: 'POST' })
  $('hint').textContent = answer.ok ? hints[`${what} ${state}`] : await answer.text()
  if (answer.ok && what === 'failover') mark('failover', false)
}

$('switches').addEventListener('change', e => flip(e.target.name, e.target.value))
$('failover').addEventListener('click', () => flip('failover', 'now'))

// draw makes an element of a picture.
function draw(parent, tag, attributes, text) {
  const element = document.createElementNS('http://www.w3.org/2000/svg', tag)
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value)
  if (text !== undefined) element.textContent = text
  parent.append(element)
  return element
}

// The curves: the last minute, twice a second, one line for each service.
const length = 120
const labelRows = 5, rowHeight = 12
const wide = 440, high = 170
const left = 44, right = wide - 14, bottom = high - 18 // the rest has the labels of the axes
const perSecond = (side, count) => 2 * side.instances.reduce((n, one) => n + one[count], 0)
const charts = [
  { title: 'Failed requests per second', of: side => perSecond(side, 'failed'), least: 10 },
  { title: 'p99 latency, ms', of: side => Math.max(...side.instances.map(one => one.p99)), least: 20 },
  { title: 'Database queries per second', of: side => 2 * side.queries, least: 20 },
  { title: 'Outdated responses per second', of: side => perSecond(side, 'old'), least: 10 },
].map(chart => {
  const figure = document.createElement('figure')
  const caption = document.createElement('figcaption')
  caption.textContent = chart.title
  figure.append(caption)
  const svg = draw(figure, 'svg', { viewBox: `0 0 ${wide} ${high}`, role: 'img', 'aria-label': chart.title })
  $('charts').append(figure)
  return { ...chart, svg, values: {} }
})
let marks = [] // of switches, from old to new: { age, text, healed }

function mark(text, healed) { marks.push({ age: 0, text, healed }) }

// stepFor returns a round distance between grid lines, of which at most four cover a value.
function stepFor(value) {
  const unit = 10 ** Math.floor(Math.log10(value / 4))
  return [1, 2, 5, 10].map(n => n * unit).find(step => 4 * step >= value)
}

function drawAxes(svg, x, y, step, most) {
  for (let value = 0; value <= most; value += step) {
    draw(svg, 'line', { x1: left, x2: right, y1: y(value), y2: y(value), class: 'grid' })
    draw(svg, 'text', { x: left - 5, y: y(value) + 4, 'text-anchor': 'end', class: 'scale' }, value.toLocaleString('en'))
  }
  for (let seconds = 0; seconds <= length / 2; seconds += 10) {
    draw(svg, 'line', { x1: x(2 * seconds), x2: x(2 * seconds), y1: bottom, y2: bottom + 4, class: 'grid' })
    draw(svg, 'text', { x: x(2 * seconds), y: high - 2, 'text-anchor': 'middle' }, seconds ? `−${seconds} s` : 'now')
  }
}

function plot(sides) {
  marks = marks.map(m => ({ ...m, age: m.age + 1 })).filter(m => m.age < length)
  const top = 6 + rowHeight * Math.min(labelRows, Math.max(2, marks.length))
  for (const chart of charts) {
    for (const side of sides) {
      const values = chart.values[side.name] ??= []
      values.push(chart.of(side))
      if (values.length > length) values.shift()
    }
    const highest = Math.max(chart.least, ...Object.values(chart.values).flat())
    const step = stepFor(highest), most = step * Math.ceil(highest / step)
    const x = age => right - (age * (right - left)) / length
    const y = value => bottom - (value / most) * (bottom - top)
    chart.svg.replaceChildren()
    drawAxes(chart.svg, x, y, step, most)
    // Each label is left of its line and above all older lines, so no line crosses a label.
    for (const [i, m] of marks.entries()) {
      const style = m.healed ? 'mark healed' : 'mark', at = x(m.age), row = rowHeight * (marks.length - 1 - i)
      const labeled = i >= marks.length - labelRows
      draw(chart.svg, 'line', { x1: at, x2: at, y1: labeled ? row : top, y2: bottom, class: style })
      if (labeled) draw(chart.svg, 'text', { x: at - 3, y: row + 10, 'text-anchor': 'end', class: style }, m.text)
    }
    for (const [name, values] of Object.entries(chart.values)) {
      const points = values.map((value, i) => `${x(values.length - 1 - i).toFixed(1)},${y(value).toFixed(1)}`)
      draw(chart.svg, 'polyline', { points: points.join(' '), class: idOf(name) })
    }
  }
}

// map draws the processes of a service, Redis and its database, lit by where answers come from.
function map(svg, side, switches) {
  svg.replaceChildren()
  const width = n => (n ? 1 + Math.min(9, Math.sqrt(n)) : 0)
  const redis = { x: 220, y: 18, broken: switches.redis !== 'ok' }, database = { x: 220, y: 98, broken: switches.database !== 'ok' }
  side.instances.forEach((one, i) => {
    const y = 28 + 48 * i, from = one.from ?? {}
    for (const [place, n] of [[redis, from.redis], [database, from.loader]]) {
      if (n) draw(svg, 'line', { x1: 130, y1: y, x2: place.x, y2: place.y + 18, 'stroke-width': width(n), class: 'flow' })
    }
    const all = Object.values(from).reduce((sum, n) => sum + n, 0) || 1
    draw(svg, 'rect', { x: 10, y: y - 18, width: 120, height: 36, rx: 6, class: 'box' })
    draw(svg, 'rect', { x: 10, y: y - 18, width: (120 * (from.local ?? 0)) / all, height: 36, rx: 6, class: 'lit' })
    draw(svg, 'rect', { x: 10 + (120 * (from.local ?? 0)) / all, y: y - 18, width: (120 * (from.stale ?? 0)) / all, height: 36, rx: 6, class: 'lit stale' })
    draw(svg, 'text', { x: 70, y: y + 5, class: 'name' }, side.name === 'nearside' && !one.busLive ? `process ${i + 1}, no bus` : `process ${i + 1}`)
  })
  for (const [place, name, title] of [[redis, 'redis', 'Redis'], [database, 'database', 'Database']]) {
    draw(svg, 'rect', { x: place.x, y: place.y, width: 150, height: 36, rx: 6, class: place.broken ? 'box broken' : 'box' })
    draw(svg, 'text', { x: place.x + 75, y: place.y + 23, class: 'name' }, place.broken ? said(name, switches[name]) : title)
  }
}

function sideOf(name) {
  const id = 'side-' + idOf(name)
  if (!$(id)) {
    const side = $('side').content.cloneNode(true).firstElementChild
    side.id = id
    side.querySelector('h2').textContent = name
    side.querySelector('h2').className = idOf(name)
    $('sides').append(side)
  }
  return $(id)
}

function auditText({ name, mismatches, latest }) {
  if (name !== 'nearside') return 'Audit: none.'
  if (!mismatches) return 'Audit: no mismatch with the database.'
  return `Audit: ${mismatches} found and repaired. Latest: row ${latest.key}, field ${latest.fields.join(', ')}.`
}

function show(side, switches) {
  const at = sideOf(side.name)
  const sum = totals[side.name] ??= { old: 0, marked: 0, failed: 0 }
  const rows = side.instances.map((one, i) => {
    sum.old += one.old
    sum.marked += one.marked
    sum.failed += one.failed
    const row = document.createElement('tr')
    const head = document.createElement('th')
    head.scope = 'row'
    head.textContent = `${i + 1}${side.name === 'nearside' && !one.busLive ? ' (bus down)' : ''}`
    row.append(head)
    for (const n of [one.from?.local, one.from?.redis, one.from?.loader, one.from?.stale, one.old, one.failed]) {
      row.insertCell().textContent = n ?? 0
    }
    return row
  })
  at.querySelector('tbody').replaceChildren(...rows)
  map(at.querySelector('.map'), side, switches)
  at.querySelector('[data-audit]').textContent = auditText(side)
  const total = (name, text, bad) => {
    const field = at.querySelector(`[data-total=${name}]`)
    field.textContent = text
    field.className = bad ? 'bad' : 'good'
  }
  total('old', sum.old, sum.old > 0)
  total('marked', `${sum.old ? Math.round((100 * sum.marked) / sum.old) : 0} %`, false)
  total('failed', sum.failed, sum.failed > 0)
  total('queries', side.queries * 2, false)
  const slowest = Math.max(...side.instances.map(one => one.p99))
  total('p99', slowest < 10 ? slowest.toFixed(1) + ' ms' : slowest < 1000 ? Math.round(slowest) + ' ms' : (slowest / 1000).toFixed(1) + ' s', slowest > 150)
}

let known = null // the switches that were seen last: another window may change them
new EventSource('/events').addEventListener('message', e => {
  const all = JSON.parse(e.data)
  $('redis').textContent = all.redis
  $('failover').disabled = !all.redis.startsWith('a redis-server')
  for (const [name, state] of Object.entries(all.switches)) {
    document.querySelector(`input[name="${name}"][value="${state}"]`).checked = true
    if (known && known[name] !== state) mark(said(name, state), state === 'ok' || state === 'never')
  }
  known = all.switches
  plot(all.sides)
  all.sides.forEach(side => show(side, all.switches))
  $('leader').textContent = all.leader
  $('limiter').textContent = `${all.allowed * 2} allowed and ${all.refused * 2} denied per second; decided by ${all.limiter}`
})
