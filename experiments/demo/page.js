// The parts of the page that only the demo has: what the clients of each region see, and the controls. This script
// follows that of the status page, and uses its functions make, byID and duration.
'use strict'
{
  const recentSeconds = 3 // the time that the numbers describe
  const paths = {
    fast: ['Fast: one round trip', '--good'],
    slow: ['Slow: two round trips', '--warn'],
    forwarded: ['Forwarded to a home', '--violet'],
  }
  let cards = [] // one for each region
  let changes = 0 // grows when a control is used and when it has responded, which makes requested states outdated
  let dragging = false
  let failure = '' // why the last use of a control has failed

  const swatch = colour => make('i', {style: `background:${colour}`})
  const wholePercent = share => (isFinite(share) ? Math.round(100 * share) + ' %' : '–')
  const total = (seconds, field) => seconds.reduce((sum, s) => sum + s[field], 0)

  const slider = make('input', {type: 'range', min: 0, max: 100, value: 0, 'aria-label': 'Conflicts in percent'})
  slider.oninput = () => {
    dragging = true
    drawConflictRate()
  }
  slider.onchange = () => {
    dragging = false
    control('conflicts/' + slider.value)
  }
  byID('title').textContent = document.title = 'epaxos demo'
  byID('health').after(make('span', {id: 'about', class: 'soft'}))
  byID('map').before(make('section', {id: 'notice', class: 'wide', role: 'status', hidden: ''}))
  byID('map').after(
    make(
      'section',
      {id: 'conflicts'},
      make('h2', {}, 'Conflicts'),
      make('div', {id: 'conflict-rate', class: 'big'}),
      slider,
      make('h2', {}, 'Paths of the writes'),
      make('div', {id: 'path-shares', class: 'bar'}),
      make('div', {id: 'path-names', class: 'legend'}),
      make('p', {id: 'explanation', class: 'soft'}),
    ),
    make('div', {id: 'regions', class: 'wide'}),
    make('div', {id: 'key', class: 'wide legend soft'}),
  )

  function drawConflictRate() {
    byID('conflict-rate').replaceChildren(slider.value + ' %', make('small', {}, ' of requests use one shared key'))
  }

  function drawPaths(state) {
    const seconds = state.regions.flatMap(r => r.seconds.slice(-recentSeconds))
    const writes = Object.keys(paths).reduce((sum, path) => sum + total(seconds, path), 0)
    const all = Object.entries(paths).map(([path, [name, colour]]) => ({
      name,
      colour: `var(${colour})`,
      share: total(seconds, path) / writes,
    }))
    byID('path-shares').replaceChildren(
      ...all.map(p => make('span', {style: `width:${100 * p.share || 0}%;background:${p.colour}`})),
    )
    byID('path-names').replaceChildren(
      ...all.map(p => make('span', {}, swatch(p.colour), p.name, make('b', {}, wholePercent(p.share)))),
    )
    byID('explanation').textContent = explain(state, total(seconds, 'forwarded') > 0)
  }

  // explain says in a sentence or two what the visitor sees, or could try.
  function explain(state, forwards) {
    const working = state.regions.filter(r => !r.crashed && !r.cut_off).length
    if (2 * working <= state.regions.length)
      return 'No majority is connected, so nothing is committed. The cluster continues as soon as there is one again.'
    if (state.regions.some(r => r.cut_off))
      return 'A region that is cut off cannot write or read. The majority continues without it.'
    if (working < state.regions.length)
      return 'There is no leader to elect. The clients of a crashed replica move to the nearest other one.'
    if (forwards) return 'The shared key now has a home: one region leads its writes, so they stop conflicting.'
    if (state.conflict_percent > 0)
      return 'If regions write the same key at the same time, they may need a second round trip to agree on the order.'
    return 'There is no leader: each region commits its own writes with the nearest quorum.'
  }

  // makeCard creates the elements of a region once, so that its buttons keep the focus.
  function makeCard(region, index) {
    const card = {
      state: make('span'),
      latency: make('div', {class: 'big'}),
      clients: make('div'),
      seconds: make('div', {class: 'seconds', 'aria-hidden': true}),
      crash: make('button'),
      cut: make('button'),
    }
    for (const button of [card.crash, card.cut])
      button.onclick = () => control(`regions/${index + 1}/${button.value}`)
    card.section = make(
      'section',
      {id: 'region-' + (index + 1), class: 'region'},
      make('h2', {}, region.name, card.state),
      card.latency,
      card.clients,
      card.seconds,
      make('div', {class: 'actions'}, card.crash, card.cut),
    )
    byID('regions').append(card.section)
    return card
  }

  function drawButton(button, region, label, repairs, enabled) {
    const value = label.toLowerCase().replace(' ', '-')
    Object.assign(button, {value, textContent: label, className: repairs ? 'repair' : '', disabled: !enabled})
    button.setAttribute('aria-label', `${label} ${region.name}`)
  }

  // describeClients returns what the clients of a region are doing, and a class for this text.
  function describeClients(state, region) {
    const last = region.seconds.at(-1)
    if (!state.clients) return ['no clients', 'soft']
    if (!last) return ['starting', 'soft']
    if (!last.answers) return last.errors ? ['requests fail', 'bad'] : ['requests are waiting', 'warn']
    const served = state.regions[last.replica - 1]
    const rate = `${last.answers} requests/s`
    return served === region ? [rate, 'soft'] : [`${rate}, through ${served.name}`, 'warn']
  }

  function drawRegion(state, region, card, topMS) {
    const faults = [region.crashed && 'crashed', region.cut_off && 'cut off'].filter(Boolean).join(', ')
    card.section.classList.toggle('broken', !!faults)
    Object.assign(card.state, {className: 'state ' + (faults ? 'bad' : 'good'), textContent: faults || 'running'})
    card.latency.replaceChildren(duration(region.seconds.at(-1)?.median_ms || null), make('small', {}, ' per write'))
    const [text, style] = describeClients(state, region)
    Object.assign(card.clients, {className: 'clients ' + style, textContent: text})
    const height = ms => Math.min(100, (100 * ms) / topMS) + '%'
    card.seconds.replaceChildren(
      ...region.seconds.map(s =>
        make('span', {
          class: s.errors || !s.answers ? 'failed' : '',
          style: `width:${100 / state.seconds_max}%;--median:${height(s.median_ms)};--max:${height(s.max_ms)}`,
          title: `median ${duration(s.median_ms || null)}, slowest ${duration(s.max_ms || null)}, ${s.errors} errors`,
        }),
      ),
    )
    const enabled = state.controls_enabled
    drawButton(card.crash, region, region.crashed ? 'Restart' : 'Crash', region.crashed, enabled)
    drawButton(card.cut, region, region.cut_off ? 'Reconnect' : 'Cut off', region.cut_off, enabled && state.emulated)
  }

  // scaleOf returns the latency at the top of all charts. It ignores outliers, which would flatten all other bars.
  function scaleOf(state) {
    const medians = state.regions.flatMap(r => r.seconds.map(s => s.median_ms)).sort((a, b) => a - b)
    const wanted = 1.8 * (medians[Math.floor(0.9 * medians.length)] ?? 0)
    return [5, 20, 100, 200, 300, 500, 1000].find(ms => ms >= wanted) ?? 2000
  }

  function showNotice(text) {
    Object.assign(byID('notice'), {textContent: text, hidden: !text})
  }

  function drawDemo(state) {
    if (!cards.length) cards = state.regions.map(makeCard)
    const topMS = scaleOf(state)
    state.regions.forEach((region, i) => drawRegion(state, region, cards[i], topMS))
    byID('key').replaceChildren(
      make('span', {}, `Each bar is one second, as the clients see it. The scale ends at ${duration(topMS)}.`),
      make('span', {}, swatch('var(--blue)'), 'median write'),
      make('span', {}, swatch('color-mix(in srgb, var(--blue) 25%, var(--card))'), 'slowest write'),
      make('span', {}, swatch('color-mix(in srgb, var(--bad) 35%, var(--card))'), 'errors, or no response'),
    )
    byID('about').textContent =
      `Real replicas${state.emulated ? ', emulated distance' : ''}, ${state.clients} clients in each region`
    if (!dragging) slider.value = state.conflict_percent
    slider.disabled = !state.controls_enabled || !state.clients
    drawConflictRate()
    drawPaths(state)
    if (!state.keep) showNotice('This demo ends by itself. To use the controls, start it with "epaxos demo --keep".')
    else showNotice(state.controls_enabled ? failure : 'The controls are off while the demo starts or measures.')
  }

  async function control(path) {
    changes++
    const response = await fetch(path, {method: 'POST'}).catch(() => null)
    changes++
    failure = response && !response.ok ? await response.text() : ''
    if (response?.ok) drawDemo(await response.json())
  }

  async function refreshDemo() {
    const before = changes
    const state = await fetch('state')
      .then(response => response.json())
      .catch(() => null)
    if (!state) {
      showNotice('The demo has ended. To keep it running, start it with "epaxos demo --keep".')
      for (const input of document.querySelectorAll('.actions button, #conflicts input')) input.disabled = true
    } else if (changes === before) drawDemo(state)
    setTimeout(refreshDemo, 500)
  }
  refreshDemo()
}
