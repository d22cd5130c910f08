/** The layout around every page: navigation, cluster status, theme switch and keyboard shortcuts. */

import { LogOut, Moon, Sun } from "lucide-react"
import { type ReactNode, useEffect, useState, useSyncExternalStore } from "react"
import { session, checkTenantAccess } from "./api"
import { Confirmations } from "./components/Confirmation"
import { redirectLoginResult } from "./login"
import { Dialog, Toasts, showToast } from "./components/basics"
import { Form } from "./components/Form"
import { ClusterStatus } from "./components/ClusterStatus"
import { Navigation } from "./components/Navigation"
import { Palette } from "./components/palette/Palette"
import { isTyping } from "./components/keyboard"
import { PAGES } from "./pages"
import { go } from "./route"
import { IfPermitted, nameOf, useSession } from "./session"

export interface ClusterSummary {
  leader_id: string | null
  voters: number
  voters_live: number
  losses_survived: number
  members: number
  members_up: number
  members_draining: number
  executions_live: number
  tasks_queued: number
  tasks_running: number
  slots: number
  next: string
  answered_by: string
}

type Theme = "light" | "dark"
const DARK = matchMedia("(prefers-color-scheme: dark)")

function onSystemTheme(changed: () => void) {
  DARK.addEventListener("change", changed)
  return () => DARK.removeEventListener("change", changed)
}

/** Return the theme and a function that toggles it. The theme follows the system until the user picks one. */
function useTheme(): [Theme, () => void] {
  const [chosen, setTheme] = useState(localStorage.getItem("thaiyyal.theme") as Theme | null)
  const isDark = useSyncExternalStore(onSystemTheme, () => DARK.matches)
  const theme = chosen ?? (isDark ? "dark" : "light")
  useEffect(() => {
    document.documentElement.dataset.theme = theme
  }, [theme])
  const toggle = () => {
    const next = theme === "dark" ? "light" : "dark"
    localStorage.setItem("thaiyyal.theme", next)
    setTheme(next)
  }
  return [theme, toggle]
}

/** Install the global shortcuts: `g` and a letter opens a page, `/` focuses the filter, and Ctrl-K opens the palette. */
function useKeyboardShortcuts(openPalette: () => void) {
  useEffect(() => {
    let wentAt = 0
    const onKey = (event: KeyboardEvent) => {
      if ((event.ctrlKey || event.metaKey) && event.key === "k") {
        event.preventDefault()
        openPalette()
        return
      }
      if (isTyping(event) || event.ctrlKey || event.metaKey || event.altKey) return
      if (document.querySelector("dialog[open]")) return // Navigating would discard the dialog's input.
      if (event.key === "?") openPalette()
      if (["j", "k"].includes(event.key) && document.activeElement === document.body) {
        const rows = document.querySelector<HTMLElement>("[data-rows]")
        rows?.focus()
        rows?.dispatchEvent(new KeyboardEvent("keydown", { key: event.key, bubbles: true }))
      }
      if (event.key === "/") {
        event.preventDefault()
        document.querySelector<HTMLInputElement>("[data-filter]")?.focus()
      }
      const page = PAGES.find(({ key }) => key === event.key)
      if (page && Date.now() - wentAt < 1000) go([page.name])
      wentAt = event.key === "g" ? Date.now() : 0
    }
    addEventListener("keydown", onKey)
    return () => removeEventListener("keydown", onKey)
  }, [openPalette])
}

/**
 * Open new tabs with `window.open`, so that they stay logged in. Browsers copy session storage only to tabs that the
 * page opens.
 */
function useNewTabs() {
  useEffect(() => {
    const open = (event: MouseEvent) => {
      const link = (event.target as Element).closest?.<HTMLAnchorElement>('a[href^="#"]')
      if (
        !link ||
        event.button === 2 ||
        !(event.button === 1 || event.ctrlKey || event.metaKey || event.shiftKey)
      )
        return
      event.preventDefault()
      window.open(link.href)
    }
    addEventListener("click", open)
    addEventListener("auxclick", open)
    return () => {
      removeEventListener("click", open)
      removeEventListener("auxclick", open)
    }
  }, [])
}

/** Ignore files dropped outside a drop zone. The browser would otherwise open the file and discard unsaved input. */
function useFileDropGuard() {
  useEffect(() => {
    const blockDrop = (event: DragEvent) => {
      if (event.defaultPrevented || !event.dataTransfer?.types.includes("Files")) return
      event.preventDefault()
      event.dataTransfer.dropEffect = "none"
    }
    addEventListener("dragover", blockDrop)
    addEventListener("drop", blockDrop)
    return () => {
      removeEventListener("dragover", blockDrop)
      removeEventListener("drop", blockDrop)
    }
  }, [])
}

export function Shell({ children }: { children: ReactNode }) {
  const [isMenuOpen, setMenuOpen] = useState(false)
  const [theme, toggleTheme] = useTheme()
  const [isPaletteOpen, setPalette] = useState(false)
  const [openPalette] = useState(() => () => setPalette(true))
  useKeyboardShortcuts(openPalette)
  useFileDropGuard()
  useNewTabs()
  // A failed re-authentication leaves the old login in place, so there is no login form to show the error.
  useEffect(
    () => void redirectLoginResult.then((failure) => failure && showToast(failure, { bad: true })),
    [],
  )
  return (
    <div className="shell">
      <a
        className="skip"
        href="#main"
        onClick={(event) => {
          event.preventDefault()
          document.getElementById("main")?.focus()
        }}
      >
        Skip to content
      </a>
      <Navigation
        isOpen={isMenuOpen}
        onToggle={setMenuOpen}
        onSearch={openPalette}
        status={
          <IfPermitted may="cluster:read">
            <ClusterStatus />
          </IfPermitted>
        }
      >
        <UserMenu />
        <button
          className="icon quiet theme"
          onClick={toggleTheme}
          aria-label={`Use ${theme === "dark" ? "light" : "dark"} theme`}
        >
          {theme === "dark" ? <Sun size={15} /> : <Moon size={15} />}
        </button>
      </Navigation>
      <div className="alarms">
        {PAGES.map(
          ({ name, may, Alarm }) => Alarm && <IfPermitted key={name} may={may} children={<Alarm />} />,
        )}
      </div>
      <main id="main" tabIndex={-1}>
        {children}
      </main>
      {isPaletteOpen && <Palette onClose={() => setPalette(false)} />}
      <Confirmations />
      <Toasts />
    </div>
  )
}

function UserMenu() {
  const { who, leave } = useSession()
  const [isChoosing, setChoosing] = useState(false)
  return (
    <>
      {(who.everywhere || who.tenant !== "default") && (
        <button
          className="quiet tenant"
          title={`Tenant ${who.tenant}`}
          disabled={!who.everywhere}
          onClick={() => setChoosing(true)}
        >
          <span>Tenant</span> {who.tenant}
        </button>
      )}
      {who.method !== "none" && (
        <div className="who">
          <span title={`${who.subject}, ${who.role}`}>
            {nameOf(who.subject)} <small>{who.role}</small>
          </span>
          <button className="icon quiet" aria-label="Log out" title="Log out" onClick={leave}>
            <LogOut size={14} />
          </button>
        </div>
      )}
      {isChoosing && <TenantDialog tenant={who.tenant} onClose={() => setChoosing(false)} />}
    </>
  )
}

/** Switches the tenant and reloads the page, so that no data of the previous tenant remains on screen. */
function TenantDialog({ tenant, onClose }: { tenant: string; onClose: () => void }) {
  const [name, setName] = useState(tenant)
  const switchTenant = async () => {
    await checkTenantAccess(name)
    session.tenant = name === "default" ? null : name
    return `Switched to tenant ${name}`
  }
  return (
    <Dialog title="Switch tenant" onClose={onClose}>
      <Form work={switchTenant} onDone={() => location.reload()}>
        <div className="field">
          <label htmlFor="tenant">Tenant</label>
          <input
            id="tenant"
            required
            pattern="[A-Za-z0-9][A-Za-z0-9._\-]*"
            title="Use letters, digits, periods, underscores and hyphens."
            value={name}
            onChange={(event) => setName(event.target.value)}
          />
        </div>
        <footer>
          <button className="primary" disabled={!name}>
            Switch
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}
