/** The lifetime of a login in this tab: the exchange of a credential for a session, the idle timeout, and logout. */

import { endLogin, revokeToken, session } from "./api"
import { removeDrafts } from "./drafts/localDraftStore"

export const IDLE_MS = 3_600_000
export const RENEW_GAP_MS = 300_000
const CHECK_GAP_MS = 30_000
const RESPONSE_MS = 5000
const ACTIVE_AT = "thaiyyal.active"
const RENEWED_AT = "thaiyyal.renewed"
const THEME = "thaiyyal.theme"

const isCredential = (token: string) => /^tn[al]1-/.test(token)
const isSession = (token: string) => token.startsWith("tns1-")

const post = (path: string, token: string) =>
  fetch(path, {
    method: "POST",
    headers: { Authorization: `Bearer ${token}` },
    signal: AbortSignal.timeout(RESPONSE_MS),
  }).catch(() => undefined)

/** The time of the last renewal is stored, so that reloading the page does not postpone the next one. */
const markRenewed = (at = Date.now()) => sessionStorage.setItem(RENEWED_AT, String(at))

/** Returns a session token for a credential. Returns the credential itself if the cluster cannot store a session now,
 * so that the console works without a leader and during an upgrade. */
async function exchange(token: string): Promise<string> {
  if (!isCredential(token)) return token
  markRenewed()
  const response = await post("/v1/sessions", token)
  const created = response?.status === 201 ? await response.json().catch(() => null) : null
  return created?.token ?? token
}

/** Logs this tab in with a token, and ends the login that it had. */
export async function logIn(token: string) {
  const next = await exchange(token)
  if (next !== session.token) endLogin()
  session.token = next
  markActive()
}

/** Ends the login, deletes its data from the browser, and reloads the page. A draft that exists only in this browser
 * is retained unless `discardsDrafts` is set. */
export function logOut({ discardsDrafts }: { discardsDrafts: boolean }) {
  endLogin()
  sessionStorage.clear()
  const clear = () => clearStorage(discardsDrafts)
  clear()
  addEventListener("pagehide", clear) // The editor saves its draft once more when the page closes.
  location.reload()
}

function clearStorage(discardsDrafts: boolean) {
  try {
    const retained = [THEME, ACTIVE_AT, ...removeDrafts(localStorage, discardsDrafts)]
    for (const key of Object.keys(localStorage))
      if (key.startsWith("thaiyyal.") && !retained.includes(key)) localStorage.removeItem(key)
  } catch {
    // The browser forbids local storage, so it contains nothing.
  }
}

/** Activity is shared by all tabs, because they may share a login. The copy in `sessionStorage` outlives a reload even
 * if local storage is full. */
function lastActivity(): number {
  let shared = 0
  try {
    shared = Number(localStorage.getItem(ACTIVE_AT))
  } catch {
    // Only the activity in this tab counts.
  }
  return Math.max(shared, Number(sessionStorage.getItem(ACTIVE_AT)))
}

export function markActive() {
  const now = String(Date.now())
  sessionStorage.setItem(ACTIVE_AT, now)
  try {
    localStorage.setItem(ACTIVE_AT, now)
  } catch {
    // Only the activity in this tab counts.
  }
}

/** Logs an idle user out, and renews the session of an active one. Returns whether the user was idle. */
export function checkActivity(): boolean {
  const [token, activeAt, now] = [session.token, lastActivity(), Date.now()]
  if (!token || !activeAt) return false
  if (now - activeAt >= IDLE_MS) {
    logOut({ discardsDrafts: false })
    return true
  }
  const renewedAt = Number(sessionStorage.getItem(RENEWED_AT))
  if (activeAt > renewedAt && now - renewedAt >= RENEW_GAP_MS) void renew(token)
  return false
}

async function renew(token: string) {
  if (isSession(token)) {
    markRenewed()
    const response = await post("/v1/sessions/current:renew", token)
    if (!response || response.status >= 500) markRenewed(0) // The next check tries again.
    return
  }
  const next = await exchange(token)
  if (next === token) return
  if (session.token === token) session.token = next
  else revokeToken(next)
}

/** Starts the idle timeout, and returns the function that stops it. */
export function watchActivity(): () => void {
  const stop = new AbortController()
  let markedAt = 0
  const onActivity = () => {
    if (Date.now() - markedAt < 1000) return
    markedAt = Date.now()
    if (!checkActivity()) markActive() // Timers do not run while the computer sleeps, so the check comes first.
  }
  for (const type of ["pointerdown", "pointermove", "keydown", "wheel"])
    addEventListener(type, onActivity, { capture: true, passive: true, signal: stop.signal })
  onActivity()
  const timer = setInterval(checkActivity, CHECK_GAP_MS)
  return () => {
    stop.abort()
    clearInterval(timer)
  }
}
