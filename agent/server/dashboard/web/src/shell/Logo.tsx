export function Logo() {
  return (
    <span class="logo">
      <svg viewBox="0 0 24 24" aria-hidden>
        <rect width="24" height="24" rx="6" fill="#2458d3" />
        <path d="M5 5h6v6H5zM5 13h6v6H5zM13 13h6v6h-6z" fill="#fff" />
        <path d="m16.5 3.8 3.7 3.7-3.7 3.7-3.7-3.7z" fill="#9fc0ff" />
      </svg>
      vzcluster
    </span>
  );
}
