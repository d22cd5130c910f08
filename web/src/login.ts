/**
 * The browser side of an SSO (OIDC) login: the redirect to the issuer and back.
 *
 * The node talks to the issuer and validates its response. The secret verifier is stored in the tab during the
 * redirect.
 */

import { fetchUnauthenticated, saveLogin, type Login, Problem } from "./api"
import { HOME, href } from "./route"
import { markActive } from "./sessions"

const PENDING_LOGIN_KEY = "thaiyyal.begun"

interface PendingLogin {
  verifier: string
  page: string
  isFresh: boolean
  isAside: boolean
}

/**
 * Redirect to the issuer, and return to the current page afterwards. Throws a `Problem`.
 *
 * `isAside` uses a new tab to preserve unsaved input in this one, which browsers allow only after a click. `isFresh`
 * forces the user to re-authenticate.
 */
export async function goToIssuer({ isAside, isFresh }: Pick<PendingLogin, "isAside" | "isFresh">) {
  const tab = isAside ? window.open("") : window
  if (!tab)
    throw new Problem(
      0,
      "page",
      "The browser blocked the login tab.",
      "Allow pop-ups for this site, and try again.",
    )
  try {
    const path = `/v1/login/browser${isFresh ? "?fresh=1" : ""}`
    const { address, verifier } = await fetchUnauthenticated<{ address: string; verifier: string }>(path, {})
    const pending: PendingLogin = { verifier, page: location.hash, isFresh, isAside }
    tab.sessionStorage.setItem(PENDING_LOGIN_KEY, JSON.stringify(pending))
    tab.location.assign(address)
  } catch (problem) {
    if (isAside) tab.close()
    throw problem
  }
}

/** Return the parameters that the issuer added to the URL's fragment (which no server sees) or query string. */
export function parseRedirectParams({
  hash,
  search,
}: {
  hash: string
  search: string
}): Record<string, string> | null {
  const texts = [hash.startsWith("#/") ? "" : hash.slice(1), search]
  const added = texts.map((text) => new URLSearchParams(text)).find((each) => each.has("state"))
  return added ? Object.fromEntries(added) : null
}

const ISSUER_TEXT_MAX = 500

/** Describes a redirect without a code: the issuer's own error, and what to do about it. */
export function describeRefusal({ error, error_description }: Record<string, string>): string {
  const text = [error, error_description].filter(Boolean).join(": ").slice(0, ISSUER_TEXT_MAX)
  const advice =
    error === "access_denied"
      ? "Log in again, or ask an administrator of the issuer for access."
      : "If this happens again, ask an operator to check the client's flows and scopes at the issuer."
  return `The login was refused. ${text ? `The issuer reported "${text}". ` : ""}${advice}`
}

/** Complete the login after a redirect. Return an error message, or "" if it succeeded or there was no redirect. */
async function finishLogin(): Promise<string> {
  const added = parseRedirectParams(location)
  if (!added) return ""
  const pending = JSON.parse(sessionStorage.getItem(PENDING_LOGIN_KEY) ?? "null") as PendingLogin | null
  sessionStorage.removeItem(PENDING_LOGIN_KEY)
  history.replaceState(null, "", `/${pending?.page || href([HOME])}`)
  if (!pending) return "This login was not started in this tab. Log in again."
  const { code, state } = added
  if (!code) return describeRefusal(added)
  try {
    const { verifier, isFresh, isAside } = pending
    saveLogin(await fetchUnauthenticated<Login>("/v1/login/browser:finish", { code, state, verifier }), {
      isFresh,
      isNew: true,
    })
    markActive()
    // The form is in the other tab. If the browser refuses to close this one, it shows the same page.
    if (isFresh && isAside) window.close()
    return ""
  } catch (problem) {
    return describeProblem(problem as Problem)
  }
}

/** Format a problem as its message followed by its advice. */
export const describeProblem = ({ message, advice }: Problem) => `${message.replace(/\.$/, "")}. ${advice}`

/** The result of `finishLogin`, which runs at page load, before anything else reads the URL. */
export const redirectLoginResult = typeof location === "undefined" ? Promise.resolve("") : finishLogin()
