/** Shows a file value as a download button, with an inline preview for images. */

import { Download } from "lucide-react"
import { useEffect, useMemo, useState } from "react"
import { type FileInfo, fileInfoOf, save, SVG } from "../files"
import { bytes } from "../format"
import type { FileValue } from "../json"
import { showToast } from "./basics"

export function FileView({ file }: { file: FileValue }) {
  const { $bytes, type, name } = file
  return <FileInfoView fileInfo={useMemo(() => fileInfoOf(file), [$bytes, type, name])} />
}

export function FileInfoView({ fileInfo }: { fileInfo: FileInfo }) {
  return (
    <span className="file">
      <SaveButton name={fileInfo.name} onSave={() => download(fileInfo)} />
      <small>{[fileInfo.type, bytes(fileInfo.size)].filter(Boolean).join(", ")}</small>
      {fileInfo.picture && <Picture fileInfo={fileInfo} type={fileInfo.picture} />}
    </span>
  )
}

function download(fileInfo: FileInfo) {
  try {
    save(fileInfo)
  } catch {
    showToast(`Could not download ${fileInfo.name}: its content is not valid base64.`, { bad: true })
  }
}

export function SaveButton({ name, onSave }: { name: string; onSave: () => void }) {
  return (
    <button type="button" className="link" aria-label={`Download ${name}`} title="Download" onClick={onSave}>
      <Download size={12} aria-hidden="true" /> {name}
    </button>
  )
}

/**
 * Previews an image in an `<img>`, which runs no scripts. An SVG's URL is revoked after loading, so it cannot be
 * opened as a page either.
 */
function Picture({ fileInfo, type }: { fileInfo: FileInfo; type: string }) {
  const [url, setUrl] = useState<string>()
  useEffect(() => {
    try {
      const made = URL.createObjectURL(new Blob([fileInfo.content()], { type }))
      setUrl(made)
      return () => URL.revokeObjectURL(made)
    } catch {
      return setUrl(undefined)
    }
  }, [fileInfo, type])
  return (
    url && (
      <img
        src={url}
        alt={fileInfo.name}
        onLoad={() => type === SVG && URL.revokeObjectURL(url)}
        onError={() => setUrl(undefined)}
      />
    )
  )
}
